/** The table of a figure. */
import { type Interval, intervalOf } from "../statistics.ts"
import { type Row, sourceText } from "./csv.ts"
import type { Figure, Measure } from "./list.ts"

type X = number | string

export const runsAt = (rows: ReadonlyArray<Row>, curve: string, x: X): ReadonlyArray<Row> =>
  rows.filter((row) => row["curve"] === curve && row["x"] === `${x}`)

const intervalOrNone = (values: ReadonlyArray<number>): Interval | undefined =>
  values.length === 0 ? undefined : intervalOf(values)

/** `undefined`: there are no runs. */
export const measured = (runs: ReadonlyArray<Row>, { field, scale }: Measure) =>
  intervalOrNone(runs.map((run) => Number(run[field]) * scale))

/** Runs with the same number came one soon after the other, so the machine was alike for both. */
const ratioOf = (ones: ReadonlyArray<Row>, others: ReadonlyArray<Row>, { field }: Measure) =>
  intervalOrNone(
    ones.flatMap((one) => {
      const other = others.find(({ run }) => run === one["run"])
      return other === undefined ? [] : Number(one[field]) / Number(other[field])
    })
  )

const number = (value: number): string =>
  value.toLocaleString("en-US", { maximumSignificantDigits: 3 })

const rangeText = ({ low, high }: Interval): string =>
  number(low) === number(high) ? "" : ` (${number(low)} to ${number(high)})`

const valueText = (value: Interval | undefined): string =>
  value === undefined ? "not measured" : number(value.median) + rangeText(value)

const ratioText = (ratio: Interval | undefined): string => {
  if (ratio === undefined) return ""
  const isEqual = ratio.low <= 1 && ratio.high >= 1
  return `**${isEqual ? "equal" : number(ratio.median)}**${rangeText(ratio)}`
}

/** Has a row for each curve, and says how the first compares with the others, whoever wins. */
const tableOf = ({ x, measures, curves }: Figure, rows: ReadonlyArray<Row>): string => {
  const names = Object.keys(curves)
  const lines = x.values.flatMap((value) => {
    const runs = names.map((name) => runsAt(rows, name, value))
    const values = names.map((name, i) => [
      name,
      ...measures.map((measure) => valueText(measured(runs[i]!, measure)))
    ])
    const ratios = names
      .slice(1)
      .map((name, i) => [
        names.length === 2 ? "ratio" : `ratio to ${name}`,
        ...measures.map((measure) => ratioText(ratioOf(runs[0]!, runs[i + 1]!, measure)))
      ])
    return [...values, ...ratios].map((row, i) => [i === 0 ? `${value}` : "", ...row])
  })
  const titles = [x.label, "", ...measures.map(({ label }) => label)]
  return [titles, titles.map(() => "---"), ...lines]
    .map((row) => `| ${row.join(" | ")} |`)
    .join("\n")
}

/** Returns Markdown: the picture, a table, and how to repeat it. */
export const figureText = (figure: Figure, rows: ReadonlyArray<Row>): string => {
  const { name, title } = figure
  const picture = `![${title}](figures/${name}.svg)`
  return [picture, tableOf(figure, rows), sourceText(name, rows)].join("\n\n")
}
