/** Aggregates benchmark runs into the data points of a chart's curves. */
import { computeInterval, type Interval } from "./statistics.ts"

/** Describes how an axis displays one field of the runs. */
export interface Axis {
  readonly field: string
  /** The axis label, including the unit. */
  readonly label: string
  /** The factor by which values are multiplied for display. Defaults to 1. */
  readonly scale?: number
}

/** A subplot with its own axes. */
export interface Panel {
  /** Flat records, such as the results of `Benchmark.run` with any additional fields. */
  readonly runs: ReadonlyArray<object>
  /** A numeric field produces a line chart, and a categorical field produces a bar chart. */
  readonly x: string | Axis
  readonly y: string | Axis
  /** The field that assigns each run to a curve. By default, all runs belong to one curve. */
  readonly curves?: string
  /**
   * The field that groups a curve's runs into points, each with a median and a confidence interval.
   * Defaults to `x`. To plot latency against throughput, use `"inflight"`.
   */
  readonly points?: string
  readonly title?: string
}

const MS = 1e-3
const KNOWN_AXES: { readonly [field: string]: Omit<Axis, "field"> } = {
  opsPerSec: { label: "Throughput (ops/s)" },
  meanUs: { label: "Mean latency (ms)", scale: MS },
  p50Us: { label: "Median latency (ms)", scale: MS },
  p99Us: { label: "p99 latency (ms)", scale: MS },
  p999Us: { label: "p99.9 latency (ms)", scale: MS },
  maxUs: { label: "Maximum latency (ms)", scale: MS },
  cpuUsPerOp: { label: "CPU per operation (µs)" },
  nodesUsPerOp: { label: "Node CPU per operation (µs)" },
  messagesPerOp: { label: "Messages per operation" },
  bytesPerOp: { label: "All nodes: kB sent per operation", scale: 1e-3 },
  busiestBytesPerOp: { label: "Busiest node: kB sent per operation", scale: 1e-3 },
  inflight: { label: "Operations in flight" },
  ratePerSec: { label: "Offered load (ops/s)" }
}

/** Fills in an axis's defaults. A field that is not in `KNOWN_AXES` is labeled with its name. */
export const resolveAxis = (axis: string | Axis): Required<Axis> => ({
  scale: 1,
  ...(typeof axis === "string" ? { field: axis, label: axis, ...KNOWN_AXES[axis] } : axis)
})

export interface Point {
  readonly x: number | string
  readonly y: Interval
}

/** @throws RangeError if a run lacks the field */
const getField = (run: object, field: string): string => {
  if (Object.hasOwn(run, field)) return `${(run as Record<string, unknown>)[field]}`
  throw new RangeError(
    `unknown field "${field}" in a run: expected one of ${Object.keys(run).join(", ")}`
  )
}

const groupRuns = (runs: ReadonlyArray<object>, field: string | undefined) => {
  const groups = new Map<string, Array<object>>()
  for (const run of runs) {
    const key = field === undefined ? "" : getField(run, field)
    if (groups.get(key)?.push(run) === undefined) groups.set(key, [run])
  }
  return groups
}

/**
 * Returns the points of each curve. Curves and points are ordered by their first run. Numbers may
 * be given as strings, as they are when read from a CSV file.
 */
export const computeCurves = (panel: Panel): ReadonlyMap<string, ReadonlyArray<Point>> => {
  const [x, y] = [resolveAxis(panel.x), resolveAxis(panel.y)]
  const isCategorical = panel.runs.some((run) => Number.isNaN(Number(getField(run, x.field))))
  const intervalIn = (runs: ReadonlyArray<object>, { field, scale }: Required<Axis>) =>
    computeInterval(runs.map((run) => Number(getField(run, field)) * scale))
  const pointOf = (runs: ReadonlyArray<object>): Point => ({
    x: isCategorical ? getField(runs[0]!, x.field) : intervalIn(runs, x).median,
    y: intervalIn(runs, y)
  })
  return new Map(
    Array.from(groupRuns(panel.runs, panel.curves), ([name, runs]) => [
      name,
      Array.from(groupRuns(runs, panel.points ?? x.field).values(), pointOf)
    ])
  )
}
