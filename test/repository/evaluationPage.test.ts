/** The tables and pictures of docs/evaluation.md are those of its runs. */
import { readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import { rowsIn } from "../../bench/figures/csv.ts"
import { figureText, pictureOf } from "../../bench/figures/figure.ts"
import { FIGURES } from "../../bench/figures/list.ts"
import { peersText } from "../../bench/figures/peers.ts"
import { ROOT } from "./sources.ts"

const read = (file: string): string => readFileSync(join(ROOT, "docs", file), "utf8")
const runsOf = (name: string) => rowsIn(join(ROOT, "docs/figures", `${name}.csv`))
const onPage = (name: string): string | undefined =>
  read("evaluation.md").split(`<!-- ${name} -->\n`)[1]?.split("\n<!-- / -->")[0]
/** ECharts numbers its names through all pictures of a process. */
const unnumbered = (svg: string): string => svg.replace(/zr\d+-(cls-|c)\d+/g, "")

const files = readdirSync(join(ROOT, "docs/figures"))
const measured = FIGURES.filter(({ name }) => files.includes(`${name}.csv`))

it.each(measured)("$name has the table and the picture of its runs", (figure) => {
  const runs = runsOf(figure.name)
  expect(onPage(figure.name)).toBe(figureText(figure, runs))
  expect(unnumbered(read(`figures/${figure.name}.svg`))).toBe(unnumbered(pictureOf(figure, runs)))
})

it("so has the table of all peers", () => {
  expect(onPage("peers")).toBe(peersText(runsOf("peers")))
})
