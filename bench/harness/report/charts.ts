/** Chooses the charts for an experiment, according to the settings that it sweeps. */
import { formatConditions, formatLoad } from "../plan.ts"
import type { Result } from "../results.ts"
import type { Panel } from "./curves.ts"
import { drawChart } from "./drawChart.ts"

export interface Chart {
  readonly title: string
  readonly svg: string
}

const PANELS_PER_ROW = 3

const toRow = (result: Result) => {
  const nodes = result.processes.filter(({ process }) => process.startsWith("node-"))
  return {
    ...result,
    load: formatLoad(result),
    loop: result.ratePerSec === undefined ? "closed loop" : "open loop",
    size: `${result.nodes} nodes`,
    conditions: formatConditions(result),
    cpuPercent: Math.max(...nodes.map(({ cpuPercent }) => cpuPercent))
  }
}
type Row = ReturnType<typeof toRow>
type Label = "system" | "size" | "load" | "loop" | "conditions"

const listVarying = (rows: ReadonlyArray<Row>, ...labels: ReadonlyArray<Label>) =>
  labels.filter((label) => rows.some((row) => row[label] !== rows[0]![label]))

const formatLabels = (row: Row, labels: ReadonlyArray<Label>) =>
  labels.map((label) => row[label]).join(", ")

/**
 * Draws one curve for each value of the first label that varies, and a panel for each measure and
 * each combination of the other labels. A chart by system has bars instead of curves.
 * Returns nothing if no run has the measures.
 */
const draw = (
  title: string,
  rows: ReadonlyArray<Row>,
  labels: ReadonlyArray<Label>,
  { x, points }: Pick<Panel, "points"> & { readonly x: keyof Row },
  measures: ReadonlyArray<keyof Row>
): ReadonlyArray<Chart> => {
  const varying = listVarying(rows, ...labels)
  const [curves, ...others] = x === "system" ? [undefined, ...varying] : varying
  const groups = [...Map.groupBy(rows, (row) => formatLabels(row, others as Array<Label>))]
  const panels = measures.flatMap((y) =>
    groups.flatMap(([title, all]): ReadonlyArray<Panel> => {
      const runs = all.filter((row) => Number.isFinite(row[y]))
      return runs.length === 0
        ? []
        : [{ runs, x, y, title, ...(points && { points }), ...(curves && { curves }) }]
    })
  )
  if (panels.length === 0) return []
  const columns = Math.min(PANELS_PER_ROW, groups.length > 1 ? groups.length : panels.length)
  return [{ title, svg: drawChart(panels, columns) }]
}

const RESOURCES = ["cpuPercent", "rssMiB", "busiestBytesPerOp"] as const

export const drawCharts = (results: ReadonlyArray<Result>): ReadonlyArray<Chart> => {
  const rows = results
    .map(toRow)
    .sort(
      (a, b) => a.nodes - b.nodes || (a.inflight ?? a.ratePerSec!) - (b.inflight ?? b.ratePerSec!)
    )
  const hasLoads = listVarying(rows, "load").length > 0
  // Systems may differ in size without sweeping it, because each has its own default.
  const hasSizes = [...Map.groupBy(rows, ({ system }) => system).values()].some(
    (own) => listVarying(own, "size").length > 0
  )
  const charts: Array<Chart> = []
  if (hasLoads) {
    const labels = ["system", ...(hasSizes ? ["size" as const] : []), "loop", "conditions"] as const
    const axis = { x: "opsPerSec", points: "load" } as const
    charts.push(...draw("Latency and throughput", rows, labels, axis, ["p50Us", "p99Us"]))
    charts.push(...draw("Resources by throughput", rows, labels, axis, RESOURCES))
  }
  if (hasSizes) {
    const labels = ["system", "load", "conditions"] as const
    charts.push(...draw("Scaling", rows, labels, { x: "nodes" }, ["opsPerSec", "p50Us"]))
    charts.push(...draw("Resources by group size", rows, labels, { x: "nodes" }, RESOURCES))
  }
  if (charts.length > 0) return charts
  const axis = { x: "system" } as const
  return [
    ...draw("Throughput and latency", rows, ["conditions"], axis, ["opsPerSec", "p50Us", "maxUs"]),
    ...draw("Resources", rows, ["conditions"], axis, RESOURCES)
  ]
}
