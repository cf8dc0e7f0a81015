/** `npm run tool -- site`: builds the website from the repository's Markdown files. */
import { execFileSync } from "node:child_process"
import { cpSync, rmSync } from "node:fs"
import { join } from "node:path"
import { parseArgs } from "node:util"
import { build, serve } from "vitepress"
import { writeApi } from "./api.ts"
import { PACKAGE, PAGES, ROOT } from "./folders.ts"
import { writePages } from "./pages.ts"

const HELP = `Usage: npm run tool -- site [options]

Build the documentation site and the playground as static files in docs/site/dist.

Options:
  --base PATH  URL path under which the site is served, such as /quorate/ (default: /)
  --serve      Serve the site locally after building it
  -h, --help   Show this help

Example:
  npm run tool -- site --serve
`
const { values } = parseArgs({
  options: {
    base: { type: "string", default: "/" },
    serve: { type: "boolean", default: false },
    help: { type: "boolean", short: "h", default: false }
  }
})

const tsc = (...args: ReadonlyArray<string>): void =>
  void execFileSync("tsc", args, { cwd: ROOT, stdio: "inherit" })

if (values.help) process.stdout.write(HELP)
else {
  for (const folder of [PACKAGE, PAGES]) rmSync(folder, { recursive: true, force: true })
  // Type-check the site here, because `npm run check` does not install the site's dependencies.
  tsc("-p", "docs/site")
  const outDir = join(PACKAGE, "dist")
  tsc("-p", "tsconfig.build.json", "--emitDeclarationOnly", "--noCheck", "--outDir", outDir)
  cpSync(join(ROOT, "package.json"), join(PACKAGE, "package.json"))
  writePages()
  await writeApi()
  const root = import.meta.dirname
  await build(root, { base: values.base })
  if (values.serve) await serve({ root, base: values.base })
}
