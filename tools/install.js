// Installs missing or outdated packages, for the repository and for each directory passed as an
// argument. It runs before `npm start`, the test scripts and `npm run tool`. One of the packages is
// the Node.js version that all scripts use, because `npm run` puts node_modules/.bin first in PATH.
// This file is plain JavaScript without dependencies so that an old Node.js can run it.
import { spawnSync } from "node:child_process"
import { existsSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { fileURLToPath } from "node:url"

const ROOT = fileURLToPath(new URL("..", import.meta.url))
const shell = process.platform === "win32"

const fail = (text) => {
  process.stderr.write(`${text}\n`)
  process.exit(1)
}

const readJson = (...path) => JSON.parse(readFileSync(join(...path)))

/** Compares installed versions with the lock file, which `git pull` may have changed. */
const isInstalled = (folder) =>
  // npm writes this file last, so its absence also reveals an interrupted installation.
  existsSync(join(folder, "node_modules/.package-lock.json")) &&
  Object.entries(readJson(folder, "package-lock.json").packages).every(([path, wanted]) => {
    if (!path.includes("node_modules") || wanted.optional) return true
    if (!existsSync(join(folder, path, "package.json"))) return false
    return wanted.link || readJson(folder, path, "package.json").version === wanted.version
  })

for (const folder of [".", ...process.argv.slice(2)]) {
  if (isInstalled(join(ROOT, folder))) continue
  const subject = folder === "." ? "this repository" : folder
  process.stderr.write(`Installing missing or outdated dependencies for ${subject} (npm ci)\n`)
  // Leave standard input and output to the calling script, which may be part of a pipeline such as
  // `echo get a | npm start --silent > value`.
  const options = { cwd: join(ROOT, folder), stdio: ["ignore", 2, 2], shell }
  const args = ["ci", "--include=dev", "--loglevel=error", "--no-audit", "--no-fund"]
  if (spawnSync("npm", args, options).status !== 0)
    fail(`failed to install the dependencies of ${subject}: fix the npm error above and try again`)
}

const pinned = readJson(ROOT, "package.json").devDependencies.node
const found = spawnSync("node", ["--version"], { encoding: "utf8", shell }).stdout.trim().slice(1)
if (Number.parseInt(found, 10) < Number.parseInt(pinned, 10))
  fail(
    `unsupported Node.js version ${found}: expected ${pinned}, which npm installs with this ` +
      "repository; if install scripts are disabled, run: npm rebuild node --ignore-scripts=false"
  )
