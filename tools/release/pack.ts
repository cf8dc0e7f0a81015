/** Builds the four packages, and writes their archives to the directory given as the argument. */
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join, resolve } from "node:path"
import { findOrigin, rewriteLinks } from "./links.ts"
import { ROOT, sh } from "./shell.ts"

/** Repacks an archive with links that work outside the repository. */
const rewritePages = async (archive: string): Promise<void> => {
  const cwd = mkdtempSync(join(tmpdir(), "quorate-pack-"))
  const shell = { cwd, env: process.env }
  await sh(`tar -xzf '${archive}' --strip-components 1`, shell)
  const manifest = readFileSync(join(cwd, "package.json"), "utf8")
  const { name } = JSON.parse(manifest)
  const origin = findOrigin(manifest, name === "quorate" ? "." : `packages/${name}`)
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
for (const archive of globSync(join(folder, "*.tgz"))) await rewritePages(archive)
