/** The table of `npm run bench -- peers`, for the page: ours, a peer and the floor in each row. */
import { medianOf, type Result, ROW_TITLES, ratioOf, rowOf } from "../harness/report.ts"
import { type Row, sourceText } from "./csv.ts"

export const PEERS_ARGS = ["peers", "--pairs=10", "--seconds=2"]

const TEXTS = ["machine", "commit", "bench", "links", "logs"]
const POINT = ["row", "round", "inflight", "clients", "payloadBytes"]
const TIMES = ["opsPerSec", "p50Us", "p99Us", "cpuUsPerOp", "cpuUsPerOpNodes", "corePercent"]
const COLUMNS = [...POINT, ...TEXTS, ...TIMES, "rssMiB", "notWarm", "errors"]

/** @param kept what the option `--keep` has written */
export const peersCsv = (kept: string): string => {
  let [row, before] = [0, Number.POSITIVE_INFINITY]
  const lines = kept
    .trimEnd()
    .split("\n")
    .map((line) => {
      const { key, results } = JSON.parse(line)
      const [where, , round] = JSON.parse(key)
      if (round < before) row++
      before = round
      const run = { row, round, ...where, ...results[0] }
      return COLUMNS.map((column) => run[column])
    })
  return `${[COLUMNS, ...lines].join("\n")}\n`
}

const resultOf = (run: Row): Result => {
  const cells = COLUMNS.map((name) => [name, TEXTS.includes(name) ? run[name] : Number(run[name])])
  return Object.fromEntries(cells)
}

export const peersText = (runs: ReadonlyArray<Row>): string => {
  const rows = Array.from(Map.groupBy(runs.map(resultOf), ({ row }) => row).values(), (results) => {
    const benches = [...Map.groupBy(results, ({ bench }) => bench).values()]
    return rowOf(benches.map(medianOf), ratioOf(benches[0]!, benches[1]!))
  })
  return [ROW_TITLES, ...rows, "", sourceText("peers", runs)].join("\n")
}
