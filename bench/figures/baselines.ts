/** Formats the results of `npm run bench -- baselines` as a table for the evaluation page. */
import {
  computeMedians,
  computeRatio,
  formatComparisonRow,
  type Result,
  ROW_TITLES
} from "../harness/report.ts"
import { formatSource, type Row } from "./csv.ts"

export const BASELINE_ARGS = ["baselines", "--pairs=6", "--seconds=2"]

const TEXT_COLUMNS = ["machine", "commit", "bench", "security", "logs"]
const KEY_COLUMNS = ["workload", "round", "inflight", "clients", "payloadBytes"]
const METRIC_COLUMNS = [
  "opsPerSec",
  "p50Us",
  "p99Us",
  "cpuUsPerOp",
  "cpuUsPerOpNodes",
  "corePercent"
]
const COLUMNS = [...KEY_COLUMNS, ...TEXT_COLUMNS, ...METRIC_COLUMNS, "rssMiB", "notWarm", "errors"]

/**
 * Converts saved results to CSV. The results do not say which workload they belong to, but each
 * workload counts its rounds from 1, so a lower round number starts the next workload.
 *
 * @param savedResults the JSON lines that the `--keep` option has written
 */
export const toBaselinesCsv = (savedResults: string): string => {
  let [workload, previousRound] = [0, Number.POSITIVE_INFINITY]
  const lines = savedResults
    .trimEnd()
    .split("\n")
    .flatMap((line) => {
      const { key, results } = JSON.parse(line)
      const [machineInfo, , round] = JSON.parse(key)
      if (round < previousRound) workload++
      previousRound = round
      return results.map((result: Result) => {
        const run = { workload, round, ...machineInfo, ...result }
        return COLUMNS.map((column) => run[column])
      })
    })
  return `${[COLUMNS, ...lines].join("\n")}\n`
}

const parseResult = (run: Row): Result => {
  const cells = COLUMNS.map((name) => [
    name,
    TEXT_COLUMNS.includes(name) ? run[name] : Number(run[name])
  ])
  return Object.fromEntries(cells)
}

export const formatBaselines = (runs: ReadonlyArray<Row>): string => {
  const rows = Array.from(
    Map.groupBy(runs.map(parseResult), (run) => `${run["workload"]} ${run.inflight}`).values(),
    (results) => {
      const benches = [...Map.groupBy(results, ({ bench }) => bench).values()]
      return formatComparisonRow(
        benches.map(computeMedians),
        computeRatio(benches[0]!, benches[1]!)
      )
    }
  )
  return [ROW_TITLES, ...rows, "", formatSource("baselines", runs)].join("\n")
}
