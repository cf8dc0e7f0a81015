/** `npm run figures`: measures the figures of docs/evaluation.md, and puts them into the page. */
import { execFile } from "node:child_process"
import {
  appendFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  readFileSync,
  rmSync,
  writeFileSync
} from "node:fs"
import { tmpdir } from "node:os"
import { basename, join, resolve } from "node:path"
import { fileURLToPath } from "node:url"
import { parseArgs, promisify } from "node:util"
import { machineOf } from "../harness/report.ts"
import { rowsIn } from "./csv.ts"
import { figureText, pictureOf, predictionText, runsAt } from "./figure.ts"
import { FIGURES, type Figure, networksOf, PROTOCOLS, valuesOf, type X } from "./list.ts"
import { PEERS_ARGS, peersCsv, peersText } from "./peers.ts"
import { libraryTable, sizeTable } from "./size.ts"

const PARTS = ["peers", ...FIGURES.map(({ name }) => name), "size"]
const HELP = `npm run figures -- [options]

Measures the figures of docs/evaluation.md, draws them, and puts them into the page. It takes four
hours, and nothing else should run meanwhile. Stopped, it goes on where it was: runs that the CSV
files have are not repeated.

Options
  --only NAMES   some parts, such as peers,regions: ${PARTS.join(", ")}
  --runs N       runs of each point, default 5
  --again        deletes earlier runs first
  --hosts FILE   the machines for what runs on hosts. Default: network namespaces of this one
  --with FILE    adds the curve of your own protocol to the figures of the five, in the folder
                 tmp/figures. The guide "Measure a protocol" says what the file has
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
    hosts: { type: "string" },
    with: { type: "string" },
    out: { type: "string" },
    help: { type: "boolean", short: "h", default: false }
  }
})
const { quick, with: own, out = quick || own ? "tmp/figures" : "docs" } = values
const OF_FIVE = FIGURES.filter(({ curves }) => curves === PROTOCOLS).map(({ name }) => name)
const ASKED = values.only?.split(",") ?? (own === undefined ? PARTS : OF_FIVE)
const RUNS = Number(values.runs ?? (quick ? 1 : 5))

const WHERE = machineOf()

// Processes start in half the time if they keep what Node has compiled.
const env = { ...process.env, NODE_COMPILE_CACHE: resolve("node_modules/.cache/bench") }

const PLACE = ["network", "curve", "x", "run", "machine", "commit"]
const TIMES = ["opsPerSec", "meanUs", "p50Us", "p99Us", "maxUs", "cpuUsPerOp", "cpuUsPerOpNodes"]
const COLUMNS = [...PLACE, ...TIMES, "messagesPerOp", "operations", "errors", "notWarm"]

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

/** The client alone changes with these options, so one start measures all their values. */
const IN_ONE_START = ["inflight", "rate", "site"]

interface Start {
  readonly network: string
  readonly curve: string
  readonly xs: ReadonlyArray<X>
  readonly run: number
}

const argsOf = (figure: Figure, { network, curve, xs }: Start): ReadonlyArray<string> => {
  const { x, args = [], curves, networks } = figure
  const given = ["--seconds=3", ...args, ...curves[curve]!, ...(networks?.[network] ?? [])]
  const hasHosts = values.hosts !== undefined && given.some((arg) => arg.startsWith("--hosts"))
  // The benchmark takes the last of two equal options.
  return [
    ...given,
    ...(x === undefined ? [] : [`--${x.option}=${xs}`]),
    ...(hasHosts ? [`--hosts=${values.hosts}`] : []),
    ...(quick ? ["--warmup=0.5", "--seconds=0.5"] : [])
  ]
}

/**
 * Returns the starts that the CSV file lacks. A run has all curves, one soon after the other, so
 * what else the machine does meets them all. Every second run has them in the other order.
 */
const startsOf = (figure: Figure): ReadonlyArray<Start> => {
  const rows = rowsIn(csvOf(figure))
  const startsIn = (network: string, run: number) =>
    Object.keys(figure.curves).flatMap((curve) => {
      const isKnown = (x: X) => runsAt(rows, network, curve, x).some((it) => it["run"] === `${run}`)
      const xs = valuesOf(figure, network, curve).filter((x) => !isKnown(x))
      const apart = IN_ONE_START.includes(figure.x?.option ?? "") ? [xs] : xs.map((x) => [x])
      return xs.length === 0 ? [] : apart.map((xs) => ({ network, curve, xs, run }))
    })
  const runs = Array.from({ length: RUNS }, (_, i) => i + 1)
  return (
    runs
      .flatMap((run) => {
        const starts = networksOf(figure).flatMap((network) => startsIn(network, run))
        return run % 2 === 1 ? starts : starts.toReversed()
      })
      // In virtual time all runs are equal.
      .filter((start) => start.run === 1 || !argsOf(figure, start).includes("--virtual"))
  )
}

/** Adds the runs that the CSV file lacks. Returns what went wrong, by curve. */
const measure = async (figure: Figure): Promise<ReadonlyMap<string, string>> => {
  const failed = new Map<string, string>()
  const csv = csvOf(figure)
  if (!existsSync(csv)) writeFileSync(csv, `${COLUMNS}\n`)
  const columns = read(csv).split("\n")[0]!.split(",")
  const starts = startsOf(figure)
  for (const [i, start] of starts.entries()) {
    const name = [start.curve, start.network, `${start.xs}`].filter((it) => it !== "").join(", ")
    if (failed.has(name)) continue
    process.stderr.write(`${figure.name} ${i + 1}/${starts.length}: ${name}\n`)
    try {
      for (const [at, result] of (await bench(argsOf(figure, start))).entries()) {
        const row: Record<string, unknown> = { ...result, ...start, ...WHERE, x: start.xs[at] }
        appendFileSync(csv, `${columns.map((column) => row[column])}\n`)
      }
    } catch (error) {
      failed.set(name, (error as { stderr?: string }).stderr ?? `${error}`)
    }
  }
  return failed
}

/** Measures unless the CSV file is there. Until then the runs of this commit are kept elsewhere. */
const measurePeers = async (): Promise<string> => {
  const csv = csvOf({ name: "peers" })
  if (values.again) rmSync(csv, { force: true })
  if (!existsSync(csv)) {
    const kept = join(tmpdir(), `quorate-peers-${WHERE.commit}.jsonl`)
    process.stderr.write(`peers: this takes an hour, and ${kept} has the runs so far\n`)
    await bench([...PEERS_ARGS, `--keep=${kept}`])
    writeFileSync(csv, peersCsv(read(kept)))
    rmSync(kept)
  }
  return peersText(rowsIn(csv))
}

/** The curve of raft/bench.ts, and that of raft.ts, is called "raft". */
const nameOf = (file: string): string => basename(resolve(file).replace(/(\/bench)?\.[jt]s$/, ""))

/** The figure as the command line wants it. */
const asAsked = (figure: Figure): Figure => {
  const { x, curves } = figure
  return {
    ...figure,
    ...(quick && x && { x: { ...x, values: x.values.slice(0, 1) } }),
    ...(own && curves === PROTOCOLS && { curves: { ...curves, [nameOf(own)]: [own] } })
  }
}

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
  // The other curves stay as the page has them.
  if (own !== undefined) cpSync("docs/figures", join(out, "figures"), { recursive: true })
  const figures = FIGURES.map(asAsked)
  const texts = new Map<string, string>()
  let isWhole = true
  for (const figure of figures.filter(({ name }) => ASKED.includes(name))) {
    if (values.again) rmSync(csvOf(figure), { force: true })
    for (const [curve, why] of await measure(figure)) {
      process.stderr.write(`${figure.name} lacks runs of ${curve}: ${why.trim()}\n`)
      isWhole = false
    }
    const rows = rowsIn(csvOf(figure))
    writeFileSync(join(out, "figures", `${figure.name}.svg`), pictureOf(figure, rows))
    texts.set(figure.name, figureText(figure, rows))
  }
  if (ASKED.some((name) => OF_FIVE.includes(name)))
    texts.set("prediction", predictionText(figures.map((it) => [it, rowsIn(csvOf(it))])))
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
