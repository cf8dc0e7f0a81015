/**
 * `npm run generate`: puts the script and the style of the diagram's page into one text, so that
 * the page needs no other file.
 */
import { mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { fileURLToPath } from "node:url"
import { build } from "rolldown"

const pathOf = (path: string): string => fileURLToPath(new URL(`../${path}`, import.meta.url))
const read = (path: string): string => readFileSync(pathOf(path), "utf8")

const { output } = await build({
  input: pathOf("diagram/main.ts"),
  write: false,
  output: { format: "iife", minify: true }
})
const style = read("diagram/page.css")
const page = read("diagram/page.html")
  .replace("<style>", (tag) => `${tag}\n${style}`)
  .replace("<script>", (tag) => tag + output[0].code.trim())

mkdirSync(pathOf("src/telemetry/gen"), { recursive: true })
writeFileSync(
  pathOf("src/telemetry/gen/page.ts"),
  `// Made of the folder diagram by tools/page.ts.
export const PAGE = ${JSON.stringify(page)}
export const EXPLORER_STYLE = ${JSON.stringify(style + read("diagram/explorer.css"))}
`
)
