/** `npm run figures`: measures the figures of docs/evaluation.md, and puts them into the page. */
import { execFile } from "node:child_process"
import { appendFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { fileURLToPath } from "node:url"
import { parseArgs, promisify } from "node:util"
import { machineOf } from "../report.ts"
import { rowsIn } from "./csv.ts"
import { drawFigure } from "./draw.ts"
import { FIGURES, type Figure } from "./list.ts"
import { PEERS_ARGS, peersCsv, peersText } from "./peers.ts"
import { libraryTable, sizeTable } from "./size.ts"
import { figureText } from "./table.ts"

const PARTS = ["peers", ...FIGURES.map(({ name }) => name), "size"]
const HELP = `npm run figures -- [options]

Measures the figures of docs/evaluation.md, draws them, and puts them into the page. It takes three
hours, and nothing else should run meanwhile. Stopped, it goes on where it was: runs that the CSV
files have are not repeated.

Options
  --only NAMES   some parts, such as peers,wan: ${PARTS.join(", ")}
  --runs N       runs of each point, default 5
  --again        deletes earlier runs first
  --quick        one short run of the first point of each curve, in the folder tmp/figures: shows in
                 two minutes that all works. It leaves peers out. Repeat it with --again
  --out DIR      the folder of the page, default docs
  --help         this text

Exit code: 0 all measured, 1 a program is missing or a run failed, which the output names, 2 wrong
command line.
`
const { values } = parseArgs({
  options: {
    only: { type: "string" },
    runs: { type: "string" },
    again: { type: "boolean", default: false },
    quick: { type: "boolean", default: false },
    out: { type: "string" },
    help: { type: "boolean", short: "h", default: false }
  }
})
const { quick, out = quick ? "tmp/figures" : "docs" } = values
const ASKED = values.only?.split(",") ?? PARTS
const RUNS = Number(values.runs ?? (quick ? 1 : 5))

// Processes start in half the time if they keep what Node has compiled.
const env = { ...process.env, NODE_COMPILE_CACHE: "node_modules/.cache/bench" }

const FIELDS = ["opsPerSec", "p50Us", "p99Us", "p999Us", "cpuUsPerOpNodes", "operations"]
const COLUMNS = ["curve", "x", "run", "machine", "commit", ...FIELDS]
const columnsOf = ({ overTime, isVirtual }: Figure): ReadonlyArray<string> => [
  ...COLUMNS,
  ...(overTime === true ? ["maxUs", "perTenth"] : []),
  ...(isVirtual === true ? ["messagesPerOp"] : [])
]

/** People write this page. The command puts pictures and tables into it. */
const PAGE = "docs/evaluation.md"

const read = (file: string): string => readFileSync(file, "utf8")

const csvOf = ({ name }: Pick<Figure, "name">): string => join(out, "figures", `${name}.csv`)

const BENCH = fileURLToPath(new URL("../main.ts", import.meta.url))
const bench = async (
  args: ReadonlyArray<string>
): Promise<ReadonlyArray<Readonly<Record<string, unknown>>>> => {
  const command = ["--conditions=quorate-source", BENCH, ...args, "--json"]
  const { stdout } = await promisify(execFile)(process.execPath, command, { env })
  return stdout
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line))
}

/** Adds the runs that the CSV file lacks. Returns what went wrong, by curve. */
const measure = async (figure: Figure): Promise<ReadonlyMap<string, string>> => {
  const failed = new Map<string, string>()
  const { machine, commit } = machineOf()
  const { warmupSeconds = 5, seconds: measured = 3 } = figure
  const [warmup, seconds] = quick ? [0.5, 0.5] : [warmupSeconds, measured]
  const times = [`--warmup=${warmup}`, `--seconds=${seconds}`]
  const points = figure.x.values.flatMap((x) =>
    Object.keys(figure.curves).map((curve) => [curve, x])
  )
  const runs = Array.from({ length: figure.isVirtual === true ? 1 : RUNS }, (_, run) => [run + 1])
  const known = new Set(rowsIn(csvOf(figure)).map(({ curve, x, run }) => `${[curve, x, run]}`))
  // A run has all points, one soon after the other: what else the machine does meets them all.
  const wanted = (figure.inOneStart === true ? [runs.flat()] : runs)
    .flatMap((some) => points.map(([curve, x]) => ({ curve: `${curve}`, x, some })))
    .map(({ some, ...at }) => {
      return { ...at, missing: some.filter((run) => !known.has(`${[at.curve, at.x, run]}`)) }
    })
    .filter(({ missing }) => missing.length > 0)
  if (known.size === 0) writeFileSync(csvOf(figure), `${columnsOf(figure)}\n`)
  for (const [i, { curve, x, missing }] of wanted.entries()) {
    if (failed.has(curve)) continue
    process.stderr.write(`${figure.name} ${i + 1}/${wanted.length}: ${curve}, ${x}\n`)
    try {
      // A curve may have times of its own, and the last ones count.
      const own = [...figure.curves[curve]!, `--${figure.x.option}=${x}`]
      const results = await bench([...times, `--runs=${missing.length}`, ...own])
      for (const [at, result] of results.entries()) {
        const row = { curve, x, run: missing[at], machine, commit, ...result }
        const cells = columnsOf(figure).map((column) => row[column as keyof typeof row])
        appendFileSync(csvOf(figure), `${cells}\n`)
      }
    } catch (error) {
      failed.set(curve, (error as { stderr?: string }).stderr ?? `${error}`)
    }
  }
  return failed
}

/** Measures unless the CSV file is there. Until then the runs of this commit are kept elsewhere. */
const measurePeers = async (): Promise<string> => {
  const csv = csvOf({ name: "peers" })
  if (values.again) rmSync(csv, { force: true })
  if (!existsSync(csv)) {
    const kept = join(tmpdir(), `quorate-peers-${machineOf().commit}.jsonl`)
    process.stderr.write(`peers: this takes an hour, and ${kept} has the runs so far\n`)
    await bench([...PEERS_ARGS, `--keep=${kept}`])
    writeFileSync(csv, peersCsv(read(kept)))
    rmSync(kept)
  }
  return peersText(rowsIn(csv))
}

const firstPoints = (figure: Figure): Figure => ({
  ...figure,
  x: { ...figure.x, values: figure.x.values.slice(0, 1) }
})

/** Puts a text into the page, between `<!-- NAME -->` and `<!-- / -->`. */
const fill = (page: string, name: string, text: string): string => {
  const begin = `<!-- ${name} -->`
  const [before, after] = page.split(begin)
  if (after === undefined) throw new Error(`${PAGE} has no place ${begin}`)
  return `${before}${begin}\n${text}\n${after.slice(after.indexOf("<!-- / -->"))}`
}

const main = async (): Promise<number> => {
  const unknown = ASKED.find((name) => !PARTS.includes(name))
  if (unknown !== undefined || !(RUNS >= 1)) {
    process.stderr.write(`--only takes ${PARTS.join(", ")}, and --runs a number\n`)
    return 2
  }
  mkdirSync(join(out, "figures"), { recursive: true })
  const figures = quick ? FIGURES.map(firstPoints) : FIGURES
  const texts = new Map<string, string>()
  let isWhole = true
  for (const figure of figures.filter(({ name }) => ASKED.includes(name))) {
    if (values.again) rmSync(csvOf(figure), { force: true })
    for (const [curve, why] of await measure(figure)) {
      process.stderr.write(`${figure.name} lacks runs of ${curve}: ${why.trim()}\n`)
      isWhole = false
    }
    const rows = rowsIn(csvOf(figure))
    writeFileSync(join(out, "figures", `${figure.name}.svg`), drawFigure(figure, rows))
    texts.set(figure.name, figureText(figure, rows))
  }
  if (ASKED.includes("peers") && !quick) {
    try {
      texts.set("peers", await measurePeers())
    } catch (error) {
      process.stderr.write(`peers lacks runs: ${error}\n`)
      isWhole = false
    }
  }
  if (ASKED.includes("size")) {
    try {
      texts.set("library", libraryTable())
      texts.set("size", sizeTable())
    } catch (error) {
      process.stderr.write(`lines and tokens stay as they were: ${error}\n`)
      isWhole = false
    }
  }
  // Only now, because somebody may have changed the page meanwhile.
  const page = [...texts].reduce((all, [name, text]) => fill(all, name, text), read(PAGE))
  writeFileSync(join(out, "evaluation.md"), page)
  process.stderr.write(`wrote ${join(out, "evaluation.md")}\n`)
  return isWhole ? 0 : 1
}

if (values.help) process.stdout.write(HELP)
else process.exitCode = await main()
