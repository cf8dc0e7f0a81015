/** Summarizes the repetitions of each point as rows of text, for the terminal and the report. */
import { formatConditions, formatLoad, formatPoint, formatTuning } from "../plan.ts"
import type { Result } from "../results.ts"
import { computeInterval } from "./statistics.ts"

/** The first row has the titles. */
export type Table = ReadonlyArray<ReadonlyArray<string>>

/** An infinite latency is known, and omitting it would flatter the runs that lost calls. */
export const isKnown = (value: unknown): value is number =>
  typeof value === "number" && !Number.isNaN(value)

export const formatNumber = (value: number): string =>
  isKnown(value) ? value.toLocaleString("en-US", { maximumSignificantDigits: 3 }) : ""

const formatMedian = (values: ReadonlyArray<number | undefined>): string =>
  formatNumber(computeInterval(values.filter(isKnown)).median)

/** Formats a median, followed by its confidence interval unless that is a single value. */
const formatInterval = (values: ReadonlyArray<number | undefined>): string => {
  const { median, low, high } = computeInterval(values.filter(isKnown))
  const [text, from, to] = [median, low, high].map(formatNumber)
  return from === to ? text! : `${text} (${from}–${to})`
}

/** Explains the intervals of {@link listResults} and {@link listRatios}. */
export const describeIntervals = (results: ReadonlyArray<Result>): string => {
  const runs = Math.min(...groupByPoint(results).map(({ length }) => length))
  if (runs === 1) return "A point that has only one run has no confidence interval."
  const { confidence } = computeInterval(Array.from({ length: runs }, () => 0))
  const level = `${Math.floor(100 * confidence)}% confidence interval`
  return `Values are medians of ${runs} runs, with a ${level}. Counts of calls are totals.`
}

export const groupByPoint = (results: ReadonlyArray<Result>) => [
  ...Map.groupBy(results, formatPoint).values()
]

const listWarnings = (runs: ReadonlyArray<Result>): string =>
  Array.from(
    Map.groupBy(
      runs.flatMap(({ warnings }) => warnings),
      (it) => it
    ),
    ([warning, { length }]) =>
      runs.length > 1 ? `${warning} (${length} of ${runs.length})` : warning
  ).join(", ")

type Column = readonly [title: string, format: (runs: ReadonlyArray<Result>) => string]

const POINT_COLUMNS: ReadonlyArray<Column> = [
  ["Nodes", ([it]) => `${it!.nodes}`],
  ["Load", ([it]) => formatLoad(it!)],
  ["Conditions", ([it]) => formatConditions(it!)]
]
const SYSTEM_COLUMN: Column = ["System", ([it]) => it!.system]
const total = (values: ReadonlyArray<number>) => `${values.reduce((a, b) => a + b)}`

/** A run that did not recover counts as longer than any other. */
const formatRecovery = (runs: ReadonlyArray<Result>): string => {
  const times = runs.flatMap(({ warnings, recoveryMs }) =>
    warnings.includes("not recovered") ? Number.POSITIVE_INFINITY : (recoveryMs ?? [])
  )
  const { median } = computeInterval(times)
  return median === Number.POSITIVE_INFINITY ? "never" : formatNumber(median)
}

const RESULT_COLUMNS: ReadonlyArray<Column> = [
  SYSTEM_COLUMN,
  ["Group", ([it]) => it!.group ?? ""],
  ...POINT_COLUMNS,
  ["Offered (ops/s)", (runs) => formatMedian(runs.map((it) => it.offeredPerSec))],
  ["Achieved (ops/s)", (runs) => formatInterval(runs.map((it) => it.opsPerSec))],
  ["p50 (ms)", (runs) => formatInterval(runs.map((it) => it.p50Us / 1000))],
  ["p99 (ms)", (runs) => formatMedian(runs.map((it) => it.p99Us / 1000))],
  ["Max (ms)", (runs) => formatMedian(runs.map((it) => it.maxUs / 1000))],
  ["Longest gap (ms)", (runs) => formatInterval(runs.map((it) => it.longestGapMs))],
  ["Recovery (ms)", formatRecovery],
  ["Calls per decision", (runs) => formatMedian(runs.map((it) => it.callsPerDecision))],
  ["CPU (µs/op)", (runs) => formatMedian(runs.map((it) => it.cpuUsPerOp))],
  ["Node memory (MiB)", (runs) => formatMedian(runs.map((it) => it.rssMiB))],
  ["Errors", (runs) => total(runs.map((it) => it.errors))],
  ["Unfinished", (runs) => total(runs.map((it) => it.unfinished))],
  ["Warnings", listWarnings]
]

/** Omits the columns that are empty, such as memory in virtual time. */
const compact = ([titles, ...rows]: Table): Table =>
  [titles!, ...rows].map((row) => row.filter((_, i) => rows.some((it) => it[i] !== "")))

export const listResults = (results: ReadonlyArray<Result>): Table =>
  compact([
    RESULT_COLUMNS.map(([title]) => title),
    ...groupByPoint(results).map((runs) => RESULT_COLUMNS.map(([, format]) => format(runs)))
  ])

const RATIOS = {
  Throughput: "opsPerSec",
  "p50 latency": "p50Us",
  "p99 latency": "p99Us",
  "CPU per operation": "cpuUsPerOp",
  "Node memory": "rssMiB"
} as const

/**
 * Divides the first system's results by each other system's. The runs of a pair were adjacent in
 * time, so any background load affected both similarly. Has no rows if there is only one system.
 */
export const listRatios = (results: ReadonlyArray<Result>, system: string): Table => {
  const getKey = (it: Result) => `${formatPoint({ ...it, system })} ${it.repetition}`
  const firsts = new Map(results.filter((it) => it.system === system).map((it) => [getKey(it), it]))
  const rows = groupByPoint(results.filter((it) => it.system !== system)).flatMap((runs) => {
    const pairs = runs.flatMap((run) => {
      const first = firsts.get(getKey(run))
      return first === undefined ? [] : [[first, run] as const]
    })
    if (pairs.length === 0) return []
    const ratios = Object.values(RATIOS).map((field) =>
      formatInterval(pairs.map(([first, other]) => first[field]! / other[field]!))
    )
    return [
      [`${system} / ${runs[0]!.system}`, ...POINT_COLUMNS.map(([, it]) => it(runs)), ...ratios]
    ]
  })
  const titles = ["Ratio", ...POINT_COLUMNS.map(([title]) => title), ...Object.keys(RATIOS)]
  return rows.length === 0 ? [] : compact([titles, ...rows])
}

export const listProcesses = (results: ReadonlyArray<Result>): Table => {
  const columns = [SYSTEM_COLUMN, ...POINT_COLUMNS]
  const titles = ["Process", "CPU (% of a core)", "Memory (MiB)", "Bytes sent per operation"]
  return compact([
    [...columns.map(([title]) => title), ...titles],
    ...groupByPoint(results).flatMap((runs) =>
      Array.from(
        Map.groupBy(
          runs.flatMap(({ processes }) => processes),
          (it) => it.process
        ),
        ([name, all]) => [
          ...columns.map(([, format]) => format(runs)),
          name,
          ...(["cpuPercent", "rssMiB", "bytesPerOp"] as const).map((field) =>
            formatInterval(all.map((it) => it[field]))
          )
        ]
      )
    )
  ])
}

const alignColumns = (table: Table): string => {
  const widths = table[0]!.map((_, i) => Math.max(...table.map((row) => row[i]!.length)))
  return table
    .map((row) =>
      row
        .map((it, i) => it.padEnd(widths[i]!))
        .join("  ")
        .trimEnd()
    )
    .join("\n")
}

export const formatSummary = (results: ReadonlyArray<Result>, baseline: string): string =>
  [listResults(results), listRatios(results, baseline)]
    .filter(({ length }) => length > 0)
    .map(alignColumns)
    .concat(`${formatTuning(results[0]!)}\n${describeIntervals(results)}`)
    .join("\n\n")

export const formatProgress = (result: Result, done: number, all: number, leftMs: number) => {
  const { opsPerSec, p50Us, errors, unfinished, warnings } = result
  const outcome = [
    `${formatNumber(opsPerSec)} ops/s`,
    result.recoveryMs ? `recovered after ${formatNumber(result.recoveryMs)} ms` : [],
    isKnown(p50Us) ? `p50 ${formatNumber(p50Us / 1000)} ms` : [],
    errors > 0 ? `${errors} errors` : [],
    unfinished > 0 ? `${unfinished} unfinished` : [],
    warnings
  ]
  const left = done < all ? ` (${Math.ceil(leftMs / 60_000)} min left)` : ""
  return `[${done}/${all}] ${formatPoint(result)}: ${outcome.flat().join(", ")}${left}`
}
