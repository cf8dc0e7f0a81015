/** Aggregates benchmark runs into the data points of a chart's curves. */
import { computeInterval, type Interval } from "./statistics.ts"

/** Describes how an axis displays one field of the runs. */
interface Axis {
  readonly field: string
  /** The axis label, including the unit. */
  readonly label: string
  /** The factor by which values are multiplied for display. Defaults to 1. */
  readonly scale?: number
}

/** The contents of one plot. */
export interface Panel {
  /** Flat records, such as results with any additional fields. */
  readonly runs: ReadonlyArray<object>
  /** A numeric field produces a line chart, and a categorical field produces a dot plot. */
  readonly x: string
  readonly y: string
  /** The field that assigns each run to a curve. By default, all runs belong to one curve. */
  readonly curves?: string | undefined
  /**
   * The field that groups a curve's runs into points, each with a median and a confidence interval.
   * Defaults to `x`. To plot latency against throughput, use `"inflight"`.
   */
  readonly points?: string
  readonly title?: string
  /** A boolean field. A point is crossed out if any of its runs has it. */
  readonly crossed?: string
  /** Text below the title. */
  readonly notes?: ReadonlyArray<string>
}

const MS = 1e-3
const KNOWN_AXES: { readonly [field: string]: Omit<Axis, "field"> } = {
  opsPerSec: { label: "Throughput (ops/s)" },
  p50Us: { label: "Median latency (ms)", scale: MS },
  p99Us: { label: "p99 latency (ms)", scale: MS },
  longestGapMs: { label: "Longest gap (ms)" },
  currentPerSec: { label: "Throughput (ops/s)" },
  cpuPercent: { label: "Busiest node: CPU (%)" },
  rssMiB: { label: "Node memory (MiB)" },
  messagesPerOp: { label: "Messages per op" },
  bytesPerOp: { label: "Bytes per op" },
  busiestBytesPerOp: { label: "Busiest node: bytes/op" },
  nodes: { label: "Nodes" },
  second: { label: "Time since the end of the warm-up (s)" }
}

/** A field that is not in `KNOWN_AXES` is labeled with its name. */
export const resolveAxis = (field: string): Required<Axis> => ({
  field,
  label: field,
  scale: 1,
  ...KNOWN_AXES[field]
})

export interface Point {
  readonly x: number | string
  readonly y: Interval
  readonly isCrossed: boolean
}

/** @throws RangeError if a run lacks the field */
const getField = (run: object, field: string): string | number => {
  if (Object.hasOwn(run, field)) return Reflect.get(run, field)
  throw new RangeError(
    `unknown field "${field}" in a run: expected one of ${Object.keys(run).join(", ")}`
  )
}

const groupRuns = (runs: ReadonlyArray<object>, field: string | undefined) =>
  Map.groupBy(runs, (run) => (field === undefined ? "" : `${getField(run, field)}`))

/** Returns the points of each curve. Curves and points are ordered by their first run. */
export const computeCurves = (panel: Panel): ReadonlyMap<string, ReadonlyArray<Point>> => {
  const [x, y] = [resolveAxis(panel.x), resolveAxis(panel.y)]
  const isCategorical = panel.runs.some((run) => typeof getField(run, x.field) === "string")
  const intervalIn = (runs: ReadonlyArray<object>, { field, scale }: Required<Axis>) =>
    computeInterval(runs.map((run) => Number(getField(run, field)) * scale))
  const pointOf = (runs: ReadonlyArray<object>): Point => ({
    x: isCategorical ? getField(runs[0]!, x.field) : intervalIn(runs, x).median,
    y: intervalIn(runs, y),
    isCrossed: runs.some((run) => panel.crossed !== undefined && getField(run, panel.crossed))
  })
  return new Map(
    Array.from(groupRuns(panel.runs, panel.curves), ([name, runs]) => [
      name,
      Array.from(groupRuns(runs, panel.points ?? x.field).values(), pointOf)
    ])
  )
}
