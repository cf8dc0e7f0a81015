/** `ACCEPT=1 npx vitest run test/repository/apiReport.test.ts` updates the report. */
import { readFileSync, writeFileSync } from "node:fs"
import * as effect from "effect"
import { describe, expect, it } from "vitest"
import { formatApiReport } from "./apiReport.ts"
import { ENTRY_POINTS, ROOT, readSource } from "./sources.ts"

const REPORT = `${ROOT}docs/api-report.txt`
const EXPORTS_MAX = 360

describe("the API report", () => {
  it("matches the exports of the entry points", () => {
    const report = formatApiReport(ENTRY_POINTS, readSource)
    if (process.env["ACCEPT"] === "1") writeFileSync(REPORT, report)
    const hint = "the public API has changed; if that is intended, rerun with ACCEPT=1"
    expect(report, hint).toBe(readFileSync(REPORT, "utf8"))
  })

  it(`has at most ${EXPORTS_MAX} exports`, () => {
    const lines = formatApiReport(ENTRY_POINTS, readSource)
      .split("\n")
      .filter((line) => line !== "")
    const hint = "the public API is too large; export only what users need (see CONTRIBUTING.md)"
    expect(lines.length, hint).toBeLessThanOrEqual(EXPORTS_MAX)
  })

  it("has no top-level name that clashes with an export of effect", () => {
    const clashes = formatApiReport(ENTRY_POINTS, readSource)
      .split("\n")
      // Generated modules take their names from the .proto files.
      .filter((line) => !line.startsWith("quorate/gen/"))
      .filter((line) => Object.hasOwn(effect, line.split(" ")[1] ?? ""))
    expect(clashes).toEqual([])
  })

  it("lists namespace members, renamed exports and type-only exports", () => {
    const files: { readonly [path: string]: string } = {
      "index.ts": `export * as Queue from "./queue.ts"
        export { push as enqueue } from "./queue.ts"
        export type { Item } from "./item.ts"`,
      "queue.ts": `import { Item } from "./item.ts"
        export { Item }
        export interface Options {}
        export const push = () => {}
        export const SIZE_MAX = 8
        const hidden = 1`,
      "item.ts": `export * from "./hidden.ts"
        export class Item {}
        export class Unlisted {}`,
      "hidden.ts": "export const Item = 1"
    }
    const read = (path: string) => ({ path, text: files[path]! })
    expect(formatApiReport(new Map([["lib", "index.ts"]]), read).split("\n")).toEqual([
      "lib Item type",
      "lib Queue namespace",
      "lib Queue.Item class",
      "lib Queue.Options interface",
      "lib Queue.SIZE_MAX const",
      "lib Queue.push function",
      "lib enqueue function",
      ""
    ])
  })
})
