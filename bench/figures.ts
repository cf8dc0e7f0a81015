/**
 * Publishes results of `quorate bench` in docs/project/benchmarks.md. The page is written by hand,
 * and this program replaces only its marked sections.
 *
 * Usage: npm run tool -- figures DIR...
 */
import { copyFileSync, readFileSync, writeFileSync } from "node:fs"
import { basename, join } from "node:path"
import { formatConditions, formatLoad } from "./harness/plan.ts"
import { drawPlots } from "./harness/report/drawPlots.ts"
import { computeInterval } from "./harness/report/statistics.ts"
import {
  describeIntervals,
  formatNumber,
  groupByPoint,
  listRatios,
  listResults
} from "./harness/report/tables.ts"
import type { Result } from "./harness/results.ts"
import { formatMarkdownTable } from "./markdown.ts"

const locate = (file: string): string => join(import.meta.dirname, "../docs/project", file)

const TEXT_COLUMNS = ["system", "fault", "site", "group", "target", "bundle", "machines", "time"]

/** @param name the experiment and the target, such as `etcd-local` */
const readResults = (name: string): ReadonlyArray<Result> => {
  const [columns, ...rows] = readFileSync(locate(`figures/${name}.csv`), "utf8")
    .trimEnd()
    .split("\n")
    .map((line) => Array.from(line.matchAll(/(?:^|,)(?:"(.*?)"|([^,]*))/g), ([, a, b]) => a ?? b!))
  const parse = (column: string, cell: string) => {
    if (column === "warnings") return cell.split("; ").filter((it) => it !== "")
    return cell === "" ? undefined : TEXT_COLUMNS.includes(column) ? cell : Number(cell)
  }
  return rows.map((row) =>
    Object.fromEntries(columns!.map((it, i) => [it, parse(it, row[i]!)]))
  ) as never
}

/** Keeps a table narrow by stating the values that all of its rows share in a list above it. */
const formatNarrowTable = ([titles, ...rows]: ReadonlyArray<ReadonlyArray<string>>): string => {
  // A table of one row keeps its results.
  const columns = rows.length > 1 ? titles!.length : titles!.indexOf("Conditions") + 1
  const isShared = (i: number) => i < columns && rows.every((row) => row[i] === rows[0]![i])
  const shared = titles!.flatMap((title, i) => (isShared(i) ? `- ${title}: ${rows[0]![i]}` : []))
  const table = [titles!, ...rows].map((row) => row.filter((_, i) => !isShared(i)))
  return `${shared.join("\n")}\n\n${formatMarkdownTable(table)}`.trimStart()
}

/** The columns of the table that compares virtual time with real processes, and their fields. */
const PREDICTED = {
  Throughput: "opsPerSec",
  "p50 latency": "p50Us",
  "p99 latency": "p99Us",
  "Max latency": "maxUs",
  Messages: "messagesPerOp",
  Bytes: "bytesPerOp",
  "Busiest node's bytes": "busiestBytesPerOp"
} as const

/** Lists the relative error of virtual time, against the medians of real processes. */
const formatPrediction = (): string => {
  const predicted = readResults("scaling-virtual")
  const rows = groupByPoint(readResults("scaling-local")).map((runs) => {
    const [{ system, nodes }] = runs as [Result]
    const virtual = predicted.find((it) => it.system === system && it.nodes === nodes)!
    const errors = Object.values(PREDICTED).map((field) => {
      const real = computeInterval(runs.map((it) => it[field])).median
      const error = Math.round(100 * (virtual[field] / real - 1))
      return Number.isNaN(error) ? "" : `${error > 0 ? "+" : ""}${error}%`
    })
    return [system, nodes, ...errors]
  })
  return formatMarkdownTable([
    ["System", "Nodes", ...Object.keys(PREDICTED)],
    ...rows.sort((a, b) => `${a[0]}`.localeCompare(`${b[0]}`))
  ])
}

/** Lists the first system's ratios to the others, and the median throughput of both sides. */
const formatRatios = (runs: ReadonlyArray<Result>): string => {
  const [titles, ...rows] = listRatios(runs, runs[0]!.system)
  const formatThroughputs = ([systems, nodes, load, conditions]: ReadonlyArray<string>): string => {
    const point = runs.filter(
      (it) =>
        `${it.nodes}` === nodes && formatLoad(it) === load && formatConditions(it) === conditions
    )
    const formatMedian = (system: string): string => {
      const values = point.filter((it) => it.system === system).map((it) => it.opsPerSec)
      return formatNumber(computeInterval(values).median)
    }
    return systems!.split(" / ").map(formatMedian).join(" / ")
  }
  return formatNarrowTable([
    [...titles!, "Ops/s"],
    ...rows.map((row) => [...row, formatThroughputs(row)])
  ])
}

/** A run's failed and unfinished calls count as warnings, because no table shows them. */
const listWarnings = ({ warnings, errors, unfinished }: Result): ReadonlyArray<string> => [
  ...warnings,
  ...(errors > 0 ? ["failed calls"] : []),
  ...(unfinished > 0 ? ["unfinished calls"] : [])
]

/** Returns a sentence for each system whose runs have warnings. */
const describeWarnings = (runs: ReadonlyArray<Result>): ReadonlyArray<string> =>
  [...Map.groupBy(runs, (it) => it.system)].flatMap(([system, own]) => {
    const counts = Array.from(
      Map.groupBy(own.flatMap(listWarnings), (it) => it),
      ([warning, { length }]) => `${warning} (${length})`
    )
    if (counts.length === 0) return []
    return `Warnings in the ${own.length} runs of ${system}: ${counts.join(", ")}.`
  })

const PLOTTED = { opsPerSec: "Throughput", p50Us: "Latency", busiestBytesPerOp: "Bytes sent" }

/** Returns the Markdown of a section, and adds its plots if it sweeps the size of the group. */
const formatSection = (name: string, files: Map<string, string>): string => {
  if (name === "prediction") return formatPrediction()
  const runs = readResults(name)
  const [{ target, machines, bundle }] = runs as [Result]
  const experiment = `bench/experiments/${name.replace(/-\w+$/, "")}.ts`
  const source = [
    `[Data](figures/${name}.csv) of build ${bundle.slice(0, 8)} on ${machines}.`,
    `To repeat it, run \`npm run bench -- ${experiment} --target ${target}\`.`
  ].join("\n")
  const sizes = new Set(runs.map(({ nodes }) => nodes)).size
  const intervals = target === "virtual" ? [] : [describeIntervals(runs)]
  const notes = [...describeWarnings(runs), source].join("\n")
  const isComparison = runs.some(({ system }) => system !== runs[0]!.system)
  if (isComparison && (sizes === 1 || target !== "virtual"))
    return [formatRatios(runs), ...intervals, notes].join("\n\n")
  // Two sizes make no curve.
  if (sizes <= 2) return [formatNarrowTable(listResults(runs)), ...intervals, source].join("\n\n")
  const plots = drawPlots(
    Object.keys(PLOTTED).map((y) => ({ runs, x: "nodes", y, curves: "system" }))
  )
  const images = Object.entries(PLOTTED).map(([field, title], i) => {
    const file = `figures/${name}-${field}.svg`
    // ECharts numbers its IDs across all the charts that a process draws.
    files.set(file, plots[i]!.replaceAll(/zr\d+-/g, "zr-"))
    return `![${title} by group size](${file})`
  })
  return [images.join("\n"), notes].join("\n\n")
}

/** Returns the page and its charts, by their paths in docs/project. */
export const renderFigures = (): ReadonlyMap<string, string> => {
  const files = new Map<string, string>()
  const page = readFileSync(locate("benchmarks.md"), "utf8")
  const filled = page.replaceAll(
    /<!-- ([\w-]+) -->\n.*?<!-- \/ -->/gs,
    (_, name: string) => `<!-- ${name} -->\n${formatSection(name, files)}\n<!-- / -->`
  )
  return files.set("benchmarks.md", filled)
}

if (import.meta.main) {
  const directories = process.argv.slice(2)
  if (directories.some((it) => it.startsWith("-")))
    console.log("Usage: npm run tool -- figures DIR...\n\nPublish results from bench-results.")
  else {
    for (const directory of directories) {
      const name = basename(directory).replace(/-\w{8}$/, "")
      copyFileSync(join(directory, "results.csv"), locate(`figures/${name}.csv`))
    }
    for (const [file, text] of renderFigures()) writeFileSync(locate(file), text)
  }
}
