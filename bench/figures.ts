/**
 * Publishes results of `quorate bench` in docs/project/benchmarks.md. The page is written by hand,
 * and this program replaces only its marked sections.
 *
 * Usage: npm run tool -- figures DIR...
 */
import { copyFileSync, readFileSync, writeFileSync } from "node:fs"
import { basename, join } from "node:path"
import { drawChart } from "./harness/report/drawChart.ts"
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

/** Compares the medians of real processes with their prediction in virtual time. */
const formatPrediction = (): string => {
  const predicted = readResults("scaling-virtual")
  const rows = groupByPoint(readResults("scaling-local")).map((runs) => {
    const [{ system, nodes }] = runs as [Result]
    const virtual = predicted.find((it) => it.system === system && it.nodes === nodes)!
    const compare = (field: "meanUs" | "opsPerSec", scale: number) => {
      const real = computeInterval(runs.map((it) => it[field])).median
      const error = Math.round(100 * (virtual[field] / real - 1))
      return [
        formatNumber(scale * real),
        `${formatNumber(scale * virtual[field])} (${error > 0 ? "+" : ""}${error}%)`
      ]
    }
    return [system, nodes, ...compare("meanUs", 1e-3), ...compare("opsPerSec", 1)]
  })
  const titles = ["Real mean latency (ms)", "Predicted", "Real throughput (ops/s)", "Predicted"]
  return formatMarkdownTable([
    ["System", "Nodes", ...titles],
    ...rows.sort((a, b) => `${a[0]}`.localeCompare(`${b[0]}`))
  ])
}

/** Returns the Markdown of a section, and its chart if it sweeps the size of the group. */
const formatSection = (name: string): { readonly text: string; readonly svg?: string } => {
  if (name === "prediction") return { text: formatPrediction() }
  const runs = readResults(name)
  const [{ target, machines, bundle }] = runs as [Result]
  const experiment = `bench/experiments/${name.replace(/-\w+$/, "")}.ts`
  const table = formatMarkdownTable(listResults(runs))
  const source = [
    `[Data](figures/${name}.csv) of bundle ${bundle.slice(0, 8)} on ${machines}.`,
    `To repeat it, run \`npm run bench -- ${experiment} --target ${target}\`.`
  ].join("\n")
  const details = ["<details><summary>All results</summary>", table, source, "</details>"]
  const sizes = new Set(runs.map(({ nodes }) => nodes)).size
  const intervals = target === "virtual" ? [] : [describeIntervals(runs)]
  const ratios = formatMarkdownTable(listRatios(runs, runs[0]!.system))
  const isComparison = sizes === 1 && runs.some(({ system }) => system !== runs[0]!.system)
  if (isComparison) return { text: [ratios, ...intervals, ...details].join("\n\n") }
  // Two sizes make no curve.
  if (sizes <= 2) return { text: [table, ...intervals, source].join("\n\n") }
  const panels = (["opsPerSec", "p50Us", "busiestBytesPerOp"] as const).map((y) => ({
    runs: runs.filter((it) => it[y] > 0),
    x: "nodes",
    y,
    curves: "system"
  }))
  const image = `![Throughput, latency and bytes sent by group size](figures/${name}.svg)`
  return { text: [image, ...details].join("\n\n"), svg: drawChart(panels) }
}

/** Returns the page and its charts, by their paths in docs/project. */
export const renderFigures = (): ReadonlyMap<string, string> => {
  const files = new Map<string, string>()
  const page = readFileSync(locate("benchmarks.md"), "utf8")
  const filled = page.replaceAll(/<!-- ([\w-]+) -->\n.*?<!-- \/ -->/gs, (_, name: string) => {
    const { text, svg } = formatSection(name)
    // ECharts numbers its IDs across all the charts that a process draws.
    if (svg !== undefined) files.set(`figures/${name}.svg`, svg.replaceAll(/zr\d+-/g, "zr-"))
    return `<!-- ${name} -->\n${text}\n<!-- / -->`
  })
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
