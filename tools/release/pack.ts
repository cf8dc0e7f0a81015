/** Builds the three packages, and writes their archives to the directory given as the argument. */
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join, resolve } from "node:path"
import { findOrigin, rewriteLinks } from "./links.ts"
import { ROOT, sh } from "./shell.ts"

/** The keys of package.json, at any depth, that only work in a clone of the repository. */
const DEVELOPMENT_KEYS = [
  "scripts",
  "allowScripts",
  "devDependencies",
  "workspaces",
  "quorate-source"
]

/** Repacks an archive with a manifest and links that work outside the repository. */
const repack = async (archive: string): Promise<void> => {
  const cwd = mkdtempSync(join(tmpdir(), "quorate-pack-"))
  const shell = { cwd, env: process.env }
  await sh(`tar -xzf '${archive}' --strip-components 1`, shell)
  const path = join(cwd, "package.json")
  const text = readFileSync(path, "utf8")
  const manifest = JSON.parse(text, (key, value) =>
    DEVELOPMENT_KEYS.includes(key) ? undefined : value
  )
  writeFileSync(path, `${JSON.stringify(manifest, undefined, 2)}\n`)
  const { name } = manifest
  const origin = findOrigin(text, name === "quorate" ? "." : `packages/${name}`)
  for (const page of globSync("*.md", { cwd }).map((file) => join(cwd, file)))
    writeFileSync(page, rewriteLinks(readFileSync(page, "utf8"), origin))
  await sh(`npm pack --ignore-scripts --pack-destination '${dirname(archive)}'`, shell)
  rmSync(cwd, { recursive: true })
}

const folder = resolve(process.argv[2]!)
mkdirSync(folder, { recursive: true })
await sh(`npm pack --workspaces --include-workspace-root --pack-destination '${folder}'`, {
  cwd: ROOT,
  env: process.env
})
for (const archive of globSync(join(folder, "*.tgz"))) await repack(archive)
