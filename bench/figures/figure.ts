/** Renders the chart and the Markdown tables of a figure from its runs. */

import { type Axis, resolveAxis } from "../../apps/benchmark/report/curves.ts"
import { drawChart } from "../../apps/benchmark/report/drawChart.ts"
import {
  computeInterval,
  formatConfidenceInterval,
  type Interval
} from "../../apps/benchmark/report/statistics.ts"
import { formatInterval, formatMarkdownTable } from "../harness/report.ts"
import { formatSource, type Row } from "./csv.ts"
import { DELAYED, type Figure, listNetworks, listXValues, VIRTUAL, type XValue } from "./list.ts"

type Runs = ReadonlyArray<Row>

export const selectRuns = (rows: Runs, network: string, curve: string, x: XValue): Runs =>
  rows.filter(
    (row) => (row["network"] ?? "") === network && row["curve"] === curve && row["x"] === `${x}`
  )

/** Draws a chart with a column per network or, if there is only one network, per measure. */
export const drawFigure = (figure: Figure, rows: Runs): string => {
  const { x, measures, against, curves } = figure
  const networks = listNetworks(figure)
  const runsIn = (network: string) =>
    Object.keys(curves).flatMap((curve) =>
      listXValues(figure, network, curve).flatMap((value) =>
        selectRuns(rows, network, curve, value)
      )
    )
  const across =
    x === undefined
      ? { x: { field: "curve", label: "" } }
      : { curves: "curve", x: against ?? { field: "x", label: x.label } }
  const panels = (against === undefined ? measures : measures.slice(0, 1)).flatMap((y) =>
    networks.map((title) => ({
      runs: runsIn(title),
      y,
      title,
      ...across,
      ...(against !== undefined && { points: "x" })
    }))
  )
  return drawChart(panels, networks.length > 1 ? networks.length : panels.length)
}

const tryInterval = (values: ReadonlyArray<number>): Interval | undefined =>
  values.length === 0 ? undefined : computeInterval(values)

const summarize = (runs: Runs, { field, scale }: Required<Axis>) =>
  tryInterval(runs.map((run) => Number(run[field]) * scale))

/**
 * Computes the ratio of two curves from pairs of runs that have the same run number. The runs of a
 * pair were measured close together in time, so background load affected both similarly.
 */
const computeRatio = (numerators: Runs, denominators: Runs, { field }: Axis) =>
  tryInterval(
    numerators.flatMap((numerator) => {
      const denominator = denominators.find(({ run }) => run === numerator["run"])
      return denominator === undefined ? [] : Number(numerator[field]) / Number(denominator[field])
    })
  )

const formatNumber = (value: number): string =>
  value.toLocaleString("en-US", { maximumSignificantDigits: 3 })

const formatValue = (value: Interval | undefined): string => {
  if (value === undefined) return ""
  const median = formatNumber(value.median)
  if (formatNumber(value.low) === formatNumber(value.high)) return median
  return `${median} (${formatConfidenceInterval(value, formatNumber)})`
}

const formatRatio = (ratio: Interval | undefined): string =>
  ratio === undefined ? "" : formatInterval(ratio)

/** A table column: its title, how to select a curve's runs, and the measure to show. */
type Column = readonly [title: XValue, runsOf: (curve: string) => Runs, measure: Required<Axis>]

/** Formats a table with a row per curve, followed by a row per ratio between two curves. */
const formatTable = (figure: Figure, corner: string, columns: ReadonlyArray<Column>): string => {
  const [first, ...others] = Object.keys(figure.curves) as [string]
  const { ratios = others.map((other) => [first, other] as const) } = figure
  return formatMarkdownTable([
    [corner, ...columns.map(([title]) => title)],
    ...[first, ...others].map((curve) => [
      curve,
      ...columns.map(([, runsOf, measure]) => formatValue(summarize(runsOf(curve), measure)))
    ]),
    ...ratios.map(([numerator, denominator]) => [
      `**Ratio:** ${numerator} / ${denominator}`,
      ...columns.map(([, runsOf, by]) =>
        formatRatio(computeRatio(runsOf(numerator), runsOf(denominator), by))
      )
    ])
  ])
}

/** Sorts numeric values. Categorical values keep their order. */
const sortAscending = (values: ReadonlyArray<XValue>) =>
  values.toSorted((a, b) => Number(a) - Number(b) || 0)

const capitalize = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1)

const formatBy = ({ label }: Pick<Axis, "label">): string => `by ${label.toLowerCase()}`

const formatTables = (figure: Figure, rows: Runs): ReadonlyArray<string> => {
  const { x } = figure
  const measures = figure.measures.map(resolveAxis)
  const column = (
    title: XValue,
    network: string,
    value: XValue,
    measure: Required<Axis>
  ): Column => [title, (curve) => selectRuns(rows, network, curve, value), measure]
  if (x === undefined) {
    const columns = measures.map((measure) => column(measure.label, "", "", measure))
    return [formatTable(figure, "Configuration", columns)]
  }
  return listNetworks(figure).flatMap((network) => {
    const has = (value: XValue) =>
      Object.keys(figure.curves).some((curve) => selectRuns(rows, network, curve, value).length > 0)
    return measures.map((measure) => {
      const corner = `${network === "" ? "" : `${network}: `}${measure.label} ${formatBy(x)}`
      const columns = sortAscending(x.values.filter(has)).map((value) =>
        column(capitalize(`${value}`), network, value, measure)
      )
      return formatTable(figure, corner, columns)
    })
  })
}

/** Returns the Markdown for a figure: its chart, its tables and the command to reproduce it. */
export const formatFigure = (figure: Figure, rows: Runs): string =>
  [
    `![${figure.title}](figures/${figure.name}.svg)`,
    "<details><summary>Data tables</summary>",
    ...formatTables(figure, rows),
    formatSource(figure.name, rows),
    "</details>"
  ].join("\n\n")

/**
 * Returns a table of the simulator's relative error in predicting the mean latency over an emulated
 * WAN. Each cell shows the median absolute error across a figure's points, and the largest error.
 */
export const formatPredictionErrors = (figures: ReadonlyArray<readonly [Figure, Runs]>): string => {
  const predicted = figures.filter(([{ networks = {} }]) => VIRTUAL in networks)
  const percent = (share: number): string => `${Math.round(100 * Math.abs(share))}%`
  const cellOf = (figure: Figure, rows: Runs, curve: string): string => {
    const errors = listXValues(figure, DELAYED, curve).flatMap((x) => {
      const [virtual, real] = [VIRTUAL, DELAYED].map((network) =>
        summarize(selectRuns(rows, network, curve, x), resolveAxis("opsPerSec"))
      )
      // In a closed loop, the mean latency is the number of calls in flight divided by the
      // throughput. Predicted over real latency therefore equals real over predicted throughput.
      return virtual && real ? real.median / virtual.median - 1 : []
    })
    if (errors.length === 0) return ""
    const worst = errors.reduce((a, b) => (Math.abs(a) >= Math.abs(b) ? a : b))
    const { median } = computeInterval(errors.map(Math.abs))
    return `${percent(median)} (${worst > 0 ? "+" : "−"}${percent(worst)})`
  }
  return formatMarkdownTable([
    ["Protocol", ...predicted.map(([{ x }]) => `Error ${formatBy(x!)}`)],
    ...Object.keys(predicted[0]![0].curves).map((curve) => [
      curve,
      ...predicted.map(([figure, rows]) => cellOf(figure, rows, curve))
    ])
  ])
}
