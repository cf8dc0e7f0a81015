/** `npm run tool -- release`: checks, packs and tests the packages before `npm publish`. */
import { globSync, mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join, relative } from "node:path"
import { parseArgs } from "node:util"
import manifest from "../../package.json" with { type: "json" }
import { makeUsage, parseOrExit } from "../lib/options.ts"
import { FreshInstall, MANAGERS } from "./quickstart.ts"
import { startRegistry } from "./registry.ts"
import { ROOT, sh } from "./shell.ts"

const HELP = `Usage: npm run tool -- release [options]

Check the repository, pack its three packages into tmp/release, and test the packages.

The packages are served by a local registry, and the tutorials are run in empty directories
with npm, pnpm and yarn. Nothing is published to the public registry:
the last line of output is the command that does so.

Run .ci/run first. This command takes about ten minutes and requires Linux, curl and iproute2.

Options:
  --only NAME  Test one package manager (default: all three)
  -h, --help   Show this help

Example:
  npm run tool -- release --only pnpm

Exit code: 0 if all checks passed, 1 if a check failed, 2 for invalid options.
`
const usage = makeUsage("release")
const values = parseOrExit(usage, () =>
  parseArgs({
    options: { only: { type: "string" }, help: { type: "boolean", short: "h", default: false } }
  })
)

const managers = MANAGERS.filter((name) => name === (values.only ?? name))

const print = (text: string): void => void process.stdout.write(`${text}\n`)

const release = async (folder: string): Promise<void> => {
  const { version } = manifest
  const repoShell = { cwd: ROOT, env: process.env }
  const commit = (await sh("git describe --always --dirty", repoShell)).trim()
  print(`Checking and packing version ${version} at commit ${commit}`)
  await sh("npm run check && npx vitest run test/repository && rm -rf tmp/release", repoShell)
  await sh("node tools/release/pack.ts tmp/release", repoShell)
  const archives = globSync(join(ROOT, "tmp/release/*.tgz"))
  for (const archive of archives) await sh(`npm publish --dry-run '${archive}'`, repoShell)
  const { url: registry, stop } = await startRegistry(archives)

  print("\n| Package manager | Service tutorial (s) | Protocol tutorial (s) |\n|---|---|---|")
  for (const manager of managers) {
    const newcomer = new FreshInstall({ manager, registry, home: join(folder, manager) })
    const seconds = [await newcomer.service(), await newcomer.protocol()]
    await newcomer.examples()
    print(`| ${[manager, ...seconds].join(" | ")} |`)
  }
  stop()
  const files = archives.map((archive) => `./${relative(ROOT, archive)}`)
  print(
    "\nTo publish the packages, run:\n\n  for archive in " +
      `${files.join(" ")}; do npm publish $archive; done`
  )
}

if (values.help) process.stdout.write(HELP)
else if (managers.length === 0) usage(`invalid --only "${values.only}": expected npm, pnpm or yarn`)
else {
  const folder = mkdtempSync(join(tmpdir(), "quorate-release-"))
  process.once("SIGINT", () => process.exit(130))
  try {
    await release(folder)
    rmSync(folder, { recursive: true })
  } catch (error) {
    process.stderr.write(
      `release: ${(error as Error).message}\n\nThe test projects are in ${folder}\n`
    )
    process.exit(1)
  }
}
