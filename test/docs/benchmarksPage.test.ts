/** Checks that the tables and charts in docs/project/benchmarks.md match the recorded runs. */
import { readdirSync, readFileSync } from "node:fs"
import { expect, it } from "vitest"
import { renderFigures } from "../../bench/figures.ts"
import { ROOT } from "../repository/sources.ts"

const read = (file: string): string => readFileSync(`${ROOT}docs/project/${file}`, "utf8")
/** Removes the numbers of CSS classes, which depend on the charts that ECharts drew earlier. */
const unnumbered = (text: string): string => text.replaceAll(/zr-(cls-|c)\d+/g, "")

it("the page and its charts match the recorded runs", () => {
  for (const [file, text] of renderFigures())
    expect(unnumbered(read(file)), file).toBe(unnumbered(text))
})

it("docs/project/figures contains only the figures that the page shows", () => {
  for (const file of readdirSync(`${ROOT}docs/project/figures`))
    expect(read("benchmarks.md")).toContain(`(figures/${file})`)
})
