/** Converts measurements to results, compares them, and formats them as text or Markdown. */
import { execFileSync } from "node:child_process"
import { cpus } from "node:os"
// Import only the statistics, because loading ECharts would slow down every benchmark's startup.
import {
  CONFIDENCE,
  computeInterval,
  formatConfidenceInterval,
  type Interval
} from "../../apps/benchmark/report/statistics.ts"
import type { Measurement, Settings } from "./types.ts"

/** The result of one run, as printed on one line by `--json`. */
export interface Result {
  readonly bench: string
  readonly transport: string
  readonly security: string
  readonly nodes: number
  readonly inflight: number
  readonly clients: number
  readonly payloadBytes: number
  readonly logs: string
  readonly seconds: number
  readonly opsPerSec: number
  readonly meanUs: number
  readonly p50Us: number
  readonly p99Us: number
  readonly p999Us: number
  readonly maxUs: number
  /** User and system time of all processes during the measurement. */
  readonly cpuUsPerOp: number
  readonly cpuUsPerOpClient: number
  readonly cpuUsPerOpNodes: number
  /** The mean CPU utilization per node, as a percentage of one core. */
  readonly corePercent: number
  /** The mean resident set size per node at the end of the run. */
  readonly rssMiB: number
  readonly operations: number
  readonly errors: number
  /** 1 if throughput had not stabilized by the end of the warm-up, otherwise 0. */
  readonly notWarm: number
  readonly [more: string]: string | number
}

const round = (value: number, digits: number): number => {
  const factor = 10 ** digits
  return Math.round(value * factor) / factor
}

export const toResult = (settings: Settings, measured: Measurement): Result => {
  const { operations, errors, elapsedUs, cpuUs, rssBytes } = measured
  const perOp = (us: number) => round(us / Math.max(1, operations), 3)
  return {
    bench: settings.bench,
    transport: settings.transport,
    security: settings.security,
    nodes: settings.nodes,
    inflight: settings.inflight,
    clients: settings.clients,
    ...(settings.ratePerSec !== undefined && { ratePerSec: settings.ratePerSec }),
    ...(settings.sites && { site: settings.sites.names[settings.sites.client]! }),
    payloadBytes: settings.payloadBytes,
    logs: settings.logs,
    seconds: round(elapsedUs / 1e6, 3),
    opsPerSec: round((operations * 1e6) / elapsedUs, 3),
    meanUs: round(measured.meanUs, 3),
    p50Us: round(measured.p50Us, 3),
    p99Us: round(measured.p99Us, 3),
    p999Us: round(measured.p999Us, 3),
    maxUs: round(measured.maxUs, 3),
    cpuUsPerOp: perOp(cpuUs.client + cpuUs.nodes),
    cpuUsPerOpClient: perOp(cpuUs.client),
    cpuUsPerOpNodes: perOp(cpuUs.nodes),
    corePercent: round((100 * cpuUs.nodes) / elapsedUs / settings.nodes, 1),
    rssMiB: round(rssBytes / 2 ** 20, 1),
    operations,
    errors,
    notWarm: measured.warm === false ? 1 : 0,
    ...measured.extraMetrics
  }
}

/** Aggregates rounds into their medians, except for `errors` and `notWarm`, which are summed. */
export const computeMedians = (rounds: ReadonlyArray<Result>): Result => {
  const fields = Object.entries(rounds[0]!).map(([field, first]) => {
    const values = rounds.map((result) => Number(result[field]))
    const isSummed = field === "errors" || field === "notWarm"
    const sum = values.reduce((all, value) => all + value, 0)
    return [
      field,
      typeof first === "string" ? first : isSummed ? sum : computeInterval(values).median
    ]
  })
  return Object.fromEntries(fields)
}

/** The ratios of one benchmark's metrics to another's, paired by round. */
export interface Ratio {
  readonly ratio: string
  readonly rounds: number
  readonly opsPerSec: Interval
  /** A ratio below 1 means that the first benchmark uses less CPU time. */
  readonly cpuUsPerOp: Interval
  /** A ratio below 1 means that the first benchmark has the lower p99 latency. */
  readonly p99Us: Interval
}

const formatName = ({ bench, security }: Result): string =>
  security === "plaintext" ? bench : `${bench} ${security}`

export const computeRatio = (
  first: ReadonlyArray<Result>,
  second: ReadonlyArray<Result>
): Ratio => {
  const ratioOf = (field: "opsPerSec" | "cpuUsPerOp" | "p99Us"): Interval =>
    computeInterval(first.map((result, i) => result[field] / second[i]![field]))
  return {
    ratio: `${formatName(first[0]!)}/${formatName(second[0]!)}`,
    rounds: first.length,
    opsPerSec: ratioOf("opsPerSec"),
    cpuUsPerOp: ratioOf("cpuUsPerOp"),
    p99Us: ratioOf("p99Us")
  }
}

const formatSignificant = (value: number): string => `${Number(value.toPrecision(3))}`

/** Formats a median ratio and its confidence interval, and says so if the interval includes 1. */
export const formatInterval = (ratio: Interval): string => {
  const { median, low, high } = ratio
  if (low === high) return formatSignificant(median)
  const verdict = low <= 1 && high >= 1 ? "; no significant difference" : ""
  const interval = formatConfidenceInterval(ratio, formatSignificant)
  return `${formatSignificant(median)} (${interval}${verdict})`
}

export const formatRatio = ({ ratio, opsPerSec, cpuUsPerOp, p99Us }: Ratio): string =>
  `${ratio}: throughput ratio ${formatInterval(opsPerSec)}, CPU per operation ratio ` +
  `${formatInterval(cpuUsPerOp)}, p99 latency ratio ${formatInterval(p99Us)}`

/** Returns the footnote that explains the intervals in parentheses. */
export const formatIntervalNote = (rounds: number): string => {
  const { confidence } = computeInterval(Array.from({ length: rounds }, () => 1))
  return confidence >= CONFIDENCE
    ? `Parentheses show the ${round(100 * confidence, 1)}% confidence interval of the median ratio.`
    : `Parentheses show the range of ${rounds} rounds. Use --pairs 6 ` +
        "or more for a 95% confidence interval."
}

const COLUMNS: ReadonlyArray<
  readonly [title: string, field: keyof Result & string, digits: number]
> = [
  ["Benchmark", "bench", 0],
  ["Transport", "transport", 0],
  ["Security", "security", 0],
  ["Nodes", "nodes", 0],
  ["In flight", "inflight", 0],
  ["Payload B", "payloadBytes", 0],
  ["Ops/s", "opsPerSec", 0],
  ["p50 µs", "p50Us", 1],
  ["p99 µs", "p99Us", 1],
  ["CPU µs/op", "cpuUsPerOp", 2],
  ["Client µs/op", "cpuUsPerOpClient", 2],
  ["Nodes µs/op", "cpuUsPerOpNodes", 2],
  ["Core %", "corePercent", 0],
  ["RSS MiB", "rssMiB", 0],
  ["Errors", "errors", 0],
  ["Not warm", "notWarm", 0]
]
const HIDDEN = ["seconds", "clients", "logs", "meanUs", "p999Us", "maxUs", "operations"]
const SHOWN = new Set([...HIDDEN, ...COLUMNS.map(([, field]) => field)])

const formatCell = (value: string | number, digits: number): string =>
  typeof value === "string"
    ? value
    : value.toLocaleString("en-US", {
        minimumFractionDigits: digits,
        maximumFractionDigits: digits
      })

export const formatResults = (results: ReadonlyArray<Result>): string => {
  const rows = [
    COLUMNS.map(([title]) => title),
    ...results.map((result) =>
      COLUMNS.map(([, field, digits]) => formatCell(result[field]!, digits))
    )
  ]
  const widths = COLUMNS.map((_, i) => Math.max(...rows.map((row) => row[i]!.length)))
  const lines = rows.map((row) =>
    row.map((text, i) => (i < 3 ? text.padEnd(widths[i]!) : text.padStart(widths[i]!))).join("  ")
  )
  const extraLines = results.flatMap((result) => {
    const extra = Object.entries(result).filter(([field]) => !SHOWN.has(field))
    if (extra.length === 0) return []
    const texts = extra.map(([field, value]) => `${field} ${formatCell(value, 1)}`)
    return [`${result.bench}: ${texts.join(", ")}`]
  })
  return [...lines, ...extraLines].join("\n")
}

const ROW_COLUMNS: ReadonlyArray<readonly [title: string, field: keyof Result & string]> = [
  ["Benchmarks", "bench"],
  ["In flight", "inflight"],
  ["Payload (bytes)", "payloadBytes"],
  ["Throughput (ops/s)", "opsPerSec"],
  ["p99 latency (µs)", "p99Us"],
  ["CPU per operation (µs)", "cpuUsPerOp"],
  ["Memory per node (MiB)", "rssMiB"],
  ["Runs not warmed up", "notWarm"]
]
type Cells = ReadonlyArray<string | number>
const formatMarkdownRow = (cells: Cells): string => `| ${cells.join(" | ")} |`
/** Formats a Markdown table, using the first row as its header. */
export const formatMarkdownTable = ([titles = [], ...rows]: ReadonlyArray<Cells>): string =>
  [titles, titles.map(() => "---"), ...rows].map(formatMarkdownRow).join("\n")

export const ROW_TITLES = formatMarkdownTable([
  [...ROW_COLUMNS.map(([title]) => title), "Throughput ratio", "CPU ratio"]
])

/** Formats the medians of a comparison as a Markdown table row. */
export const formatComparisonRow = (
  results: ReadonlyArray<Result>,
  { opsPerSec, cpuUsPerOp }: Ratio
): string => {
  const cells = ROW_COLUMNS.map(([, field]) => {
    const texts = results.map((result) => formatCell(result[field]!, 0))
    return new Set(texts).size === 1 ? texts[0]! : texts.join(" / ")
  })
  return formatMarkdownRow([...cells, formatInterval(opsPerSec), formatInterval(cpuUsPerOp)])
}

/** Identifies the machine and the commit, which are needed to interpret any result. */
export const getMachineInfo = (): { readonly machine: string; readonly commit: string } => {
  const [cpu] = cpus()
  const model = cpu?.model.trim() ?? "unknown CPU"
  return {
    machine: `${cpus().length} x ${model} with Node ${process.versions.node}`,
    commit: describeCommit()
  }
}

const git = (...args: ReadonlyArray<string>): string =>
  execFileSync("git", args, { encoding: "utf8", stdio: ["ignore", "pipe", "ignore"] }).trim()

let head: string | undefined
/** @throws if the working directory is not in a Git repository */
export const getHeadCommit = (): string => (head ??= git("rev-parse", "--short=8", "HEAD"))

const describeCommit = (): string => {
  try {
    const changed = git("status", "--porcelain", "--untracked-files=no", "--", ":!docs") !== ""
    return `${getHeadCommit()}${changed ? " with changes" : ""}`
  } catch {
    return "unknown"
  }
}
