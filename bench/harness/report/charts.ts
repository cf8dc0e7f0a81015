/** Chooses the plots for an experiment, according to the settings that it sweeps. */
import { formatConditions, formatLoad } from "../plan.ts"
import type { Result } from "../results.ts"
import type { Panel } from "./curves.ts"
import { drawPlots } from "./drawPlots.ts"
import { isKnown } from "./tables.ts"

export interface Plot {
  /** The heading under which the report shows the plot. */
  readonly section: string
  readonly file: string
  readonly svg: string
}

const toRow = (result: Result) => {
  const nodes = result.processes.filter(({ process }) => process.startsWith("node-"))
  return {
    ...result,
    load: formatLoad(result),
    loop: result.ratePerSec === undefined ? "closed loop" : "open loop",
    size: `${result.nodes} nodes`,
    conditions: formatConditions(result),
    hasLostCalls: result.errors + result.unfinished > 0,
    cpuPercent: Math.max(...nodes.map(({ cpuPercent = Number.NaN }) => cpuPercent))
  }
}
type Row = ReturnType<typeof toRow> & { readonly second?: number; readonly currentPerSec?: number }
type Label = "system" | "size" | "load" | "loop" | "conditions"

const listVarying = (rows: ReadonlyArray<Row>, ...labels: ReadonlyArray<Label>) =>
  labels.filter((label) => rows.some((row) => row[label] !== rows[0]![label]))

/** A plot is printed without the report's tables, so it must carry these warnings itself. */
const listNotes = (rows: ReadonlyArray<Row>): ReadonlyArray<string> => {
  const { batchMax, timeoutMs } = rows[0]!
  const note = (text: string, holds: (row: Row) => boolean) => {
    const systems = [...new Set(rows.map(({ system }) => system))].filter((it) =>
      rows.some((row) => row.system === it && holds(row))
    )
    return systems.length === 0 ? [] : `${text}: ${systems.join(", ")}`
  }
  const warn = (text: string, warning: string) =>
    note(text, ({ warnings }) => warnings.includes(warning))
  return [
    note(`${"second" in rows[0]! ? "" : "× "}Calls lost`, ({ hasLostCalls }) => hasLostCalls),
    ...[...new Set(rows.map(({ fault }) => fault))].map((fault) =>
      note(
        `Not recovered after ${fault}`,
        (it) => it.fault === fault && it.warnings.includes("not recovered")
      )
    ),
    warn(`Full batches of ${batchMax}`, "batches full"),
    warn(`Timeout of ${timeoutMs} ms reached`, "timeout reached")
  ].flat()
}

/**
 * Plans one curve for each value of the first label that varies, and a panel for each measure and
 * each combination of the other labels. Omits a panel if none of its runs has the measure.
 */
const plan = (
  section: string,
  rows: ReadonlyArray<Row>,
  labels: ReadonlyArray<Label>,
  axis: Pick<Panel, "points"> & { readonly x: keyof Row },
  measures: ReadonlyArray<keyof Row>
): ReadonlyArray<Panel & Pick<Plot, "section">> => {
  const [curves, ...others] = listVarying(rows, ...labels)
  const groups = [...Map.groupBy(rows, (row) => others.map((label) => row[label]).join(", "))]
  return measures.flatMap((y) =>
    groups.flatMap(([title, all]) => {
      const runs = all.filter((row) => isKnown(row[y]))
      const notes = listNotes(all)
      const crossed = "hasLostCalls"
      return runs.length === 0 ? [] : { section, runs, ...axis, y, title, notes, curves, crossed }
    })
  )
}

const RESOURCES = ["cpuPercent", "rssMiB", "busiestBytesPerOp"] as const

const planPanels = (rows: ReadonlyArray<Row>) => {
  const hasLoads = listVarying(rows, "load").length > 0
  // Systems may differ in size without sweeping it, because each has its own default.
  const hasSizes = [...Map.groupBy(rows, ({ system }) => system).values()].some(
    (own) => listVarying(own, "size").length > 0
  )
  const size = hasSizes ? (["size"] as const) : []
  const byLoad = (section: string, measures: ReadonlyArray<keyof Row>) => {
    const axis = { x: "opsPerSec", points: "load" } as const
    return plan(section, rows, ["system", ...size, "loop", "conditions"], axis, measures)
  }
  const bySize = (section: string, measures: ReadonlyArray<keyof Row>) =>
    hasSizes ? plan(section, rows, ["system", "load", "conditions"], { x: "nodes" }, measures) : []
  const bySystem = (section: string, measures: ReadonlyArray<keyof Row>) =>
    plan(section, rows, ["conditions", ...size, "load"], { x: "system" }, measures)
  const samples = rows.flatMap((row) =>
    row.timeline.map(([second, currentPerSec]) => ({ ...row, second, currentPerSec }))
  )
  const runLabels = ["system", "conditions", ...size, "load"] as const
  const hasFaults = rows.some(({ fault }) => fault !== "none")
  const hasCurves = hasLoads || hasSizes
  return [
    hasCurves && !hasFaults ? [] : bySystem("Comparison", ["opsPerSec", "p50Us", "longestGapMs"]),
    byLoad("Latency and throughput", ["p50Us", "p99Us"]),
    bySize("Scaling", ["opsPerSec", "p50Us", "messagesPerOp", "bytesPerOp"]),
    hasLoads ? byLoad("Resources by throughput", RESOURCES) : [],
    bySize("Resources by group size", RESOURCES),
    hasCurves ? [] : bySystem("Resources", RESOURCES),
    plan("Warm-up and faults", samples, runLabels, { x: "second" }, ["currentPerSec"])
  ].flat()
}

export const drawCharts = (results: ReadonlyArray<Result>): ReadonlyArray<Plot> => {
  const getLoad = ({ inflight, ratePerSec }: Result) => inflight ?? ratePerSec!
  const rows = results.map(toRow).sort((a, b) => a.nodes - b.nodes || getLoad(a) - getLoad(b))
  const panels = planPanels(rows)
  return drawPlots(panels).map((svg, i) => {
    const { section, x, y, title } = panels[i]!
    // The number keeps the names distinct, and sorts the files as the report does.
    const name = `${`${i + 1}`.padStart(2, "0")} ${y} by ${x} ${title}`.trim()
    return { section, file: `${name.replaceAll(/\W+/g, "-")}.svg`, svg }
  })
}
