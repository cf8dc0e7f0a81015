/**
 * Inlines the trace viewer's script and style sheet into a single HTML string, so that a saved
 * trace is self-contained. `npm run generate` runs this script.
 */
import { mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { fileURLToPath } from "node:url"
import { build } from "rolldown"

const resolvePath = (path: string): string => fileURLToPath(new URL(`../${path}`, import.meta.url))
const read = (path: string): string => readFileSync(resolvePath(path), "utf8")

const { output } = await build({
  input: resolvePath("src/viewer/main.ts"),
  write: false,
  output: { format: "iife", minify: true }
})
const style = read("src/viewer/page.css")
const page = read("src/viewer/page.html")
  .replace("<style>", (tag) => `${tag}\n${style}`)
  .replace("<script>", (tag) => tag + output[0].code.trim())

mkdirSync(resolvePath("src/telemetry/gen"), { recursive: true })
writeFileSync(
  resolvePath("src/telemetry/gen/page.ts"),
  `// Generated from src/viewer by tools/bundleViewer.ts.
export const PAGE = ${JSON.stringify(page)}
export const EXPLORER_STYLE = ${JSON.stringify(style + read("src/viewer/explorer.css"))}
`
)
