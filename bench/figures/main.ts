/** `npm run tool -- figures`: measures the figures in docs/project/benchmarks.md. */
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
import { formatChoices, makeUsage, parseOrExit } from "../../tools/lib/options.ts"
import { getMachineInfo } from "../harness/report.ts"
import { BASELINE_ARGS, formatBaselines, toBaselinesCsv } from "./baselines.ts"
import { readRows } from "./csv.ts"
import { drawFigure, formatFigure, formatPredictionErrors, selectRuns } from "./figure.ts"
import { FIGURES, type Figure, listNetworks, listXValues, PROTOCOLS, type XValue } from "./list.ts"

const PARTS = ["baselines", ...FIGURES.map(({ name }) => name)]
const HELP = `Usage: npm run tool -- figures [options]

Run the benchmarks of docs/project/benchmarks.md, and update its charts and tables.

A full run takes about four hours and requires an otherwise idle machine. An interrupted command
resumes where it stopped, because runs that are already in the CSV files are not repeated.

Options:
  --only NAMES  Measure only these comma-separated parts (default: all):
${formatChoices(PARTS, 18)}
  --runs N      Number of runs per data point (default: 5, or 1 with --quick)
  --again       Delete earlier results before measuring
  --hosts FILE  Machines for the benchmarks that run on hosts (default: local network namespaces)
  --with FILE   Add your own protocol to the figures that compare protocols. For the contents of
                the file, see docs/guides/benchmarking.md
  --quick       Run a two-minute smoke test: one short run of the first point of each curve,
                without the baselines. Add --again to repeat the test
  --out DIR     Output directory (default: docs/project, or tmp/figures with --quick or --with)
  -h, --help    Show this help

Examples:
  npm run tool -- figures --quick
  npm run tool -- figures --only regions --again

Exit code: 0 if everything was measured, 1 if a program is missing or a run failed, 2 for invalid
options.
`
const usage = makeUsage("figures")
const values = parseOrExit(usage, () =>
  parseArgs({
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
)
const {
  quick,
  with: userProgram,
  out = quick || userProgram ? "tmp/figures" : "docs/project"
} = values
const PROTOCOL_FIGURES = FIGURES.filter(({ curves }) => curves === PROTOCOLS).map(
  ({ name }) => name
)
const SELECTED = values.only?.split(",") ?? (userProgram === undefined ? PARTS : PROTOCOL_FIGURES)
const RUNS = Number(values.runs ?? (quick ? 1 : 5))

const MACHINE = getMachineInfo()

// The compile cache halves the startup time of each benchmark process.
const env = { ...process.env, NODE_COMPILE_CACHE: resolve("node_modules/.cache/bench") }

const KEY_COLUMNS = ["network", "curve", "x", "run", "machine", "commit"]
const METRIC_COLUMNS = [
  "opsPerSec",
  "meanUs",
  "p50Us",
  "p99Us",
  "maxUs",
  "cpuUsPerOp",
  "cpuUsPerOpNodes"
]
const COLUMNS = [
  ...KEY_COLUMNS,
  ...METRIC_COLUMNS,
  "messagesPerOp",
  "bytesPerOp",
  "busiestBytesPerOp",
  "operations",
  "errors",
  "notWarm"
]

/** The page is written by hand. This command replaces only its marked sections. */
const PAGE = "docs/project/benchmarks.md"

const read = (file: string): string => readFileSync(file, "utf8")

const getCsvPath = ({ name }: Pick<Figure, "name">): string => join(out, "figures", `${name}.csv`)

const BENCH = fileURLToPath(new URL("../main.ts", import.meta.url))
const runBench = async (
  args: ReadonlyArray<string>
): Promise<ReadonlyArray<Readonly<Record<string, unknown>>>> => {
  const command = ["--conditions=quorate-source", BENCH, ...args, "--json"]
  const { stdout } = await promisify(execFile)(process.execPath, command, { env })
  return stdout
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line))
}

/** These options affect only the client, so a single invocation can measure all their values. */
const CLIENT_OPTIONS = ["inflight", "rate", "site"]

interface Invocation {
  readonly network: string
  readonly curve: string
  readonly xs: ReadonlyArray<XValue>
  readonly run: number
}

const buildArgs = (figure: Figure, { network, curve, xs }: Invocation): ReadonlyArray<string> => {
  const { x, args = [], curves, networks, argsAt } = figure
  const given = ["--seconds=3", ...args, ...curves[curve]!, ...(networks?.[network] ?? [])]
  const hasHosts = values.hosts !== undefined && given.some((arg) => arg.startsWith("--hosts"))
  // If an option is repeated, the benchmark uses its last value.
  return [
    ...given,
    ...(argsAt?.({ curve, x: xs[0]! }) ?? []),
    ...(x === undefined ? [] : [`--${x.option}=${xs}`]),
    ...(hasHosts ? [`--hosts=${values.hosts}`] : []),
    ...(quick ? ["--warmup=0.5", "--seconds=0.5"] : [])
  ]
}

/**
 * Returns the invocations whose results are missing from the CSV file. Curves are interleaved, so
 * that background load affects them equally, and their order is reversed in every second run.
 */
const listMissingRuns = (figure: Figure): ReadonlyArray<Invocation> => {
  const rows = readRows(getCsvPath(figure))
  const listInvocations = (network: string, run: number) =>
    Object.keys(figure.curves).flatMap((curve) => {
      const isKnown = (x: XValue) =>
        selectRuns(rows, network, curve, x).some((it) => it["run"] === `${run}`)
      const xs = listXValues(figure, network, curve).filter((x) => !isKnown(x))
      const batches = CLIENT_OPTIONS.includes(figure.x?.option ?? "") ? [xs] : xs.map((x) => [x])
      return xs.length === 0 ? [] : batches.map((xs) => ({ network, curve, xs, run }))
    })
  const runs = Array.from({ length: RUNS }, (_, i) => i + 1)
  return (
    runs
      .flatMap((run) => {
        const starts = listNetworks(figure).flatMap((network) => listInvocations(network, run))
        return run % 2 === 1 ? starts : starts.toReversed()
      })
      // Virtual time is deterministic, so one run is enough.
      .filter((start) => start.run === 1 || !buildArgs(figure, start).includes("--virtual"))
  )
}

/** Appends the missing runs to the CSV file. Returns the error output of each failed invocation. */
const measure = async (figure: Figure): Promise<ReadonlyMap<string, string>> => {
  const failed = new Map<string, string>()
  const csv = getCsvPath(figure)
  if (!existsSync(csv)) writeFileSync(csv, `${COLUMNS}\n`)
  const columns = read(csv).split("\n")[0]!.split(",")
  const invocations = listMissingRuns(figure)
  for (const [i, invocation] of invocations.entries()) {
    const name = [invocation.curve, invocation.network, `${invocation.xs}`]
      .filter((it) => it !== "")
      .join(", ")
    if (failed.has(name)) continue
    process.stderr.write(`${figure.name} ${i + 1}/${invocations.length}: ${name}\n`)
    try {
      for (const [at, result] of (await runBench(buildArgs(figure, invocation))).entries()) {
        const row: Record<string, unknown> = {
          ...result,
          ...invocation,
          ...MACHINE,
          x: invocation.xs[at]
        }
        appendFileSync(csv, `${columns.map((column) => row[column])}\n`)
      }
    } catch (error) {
      failed.set(name, (error as { stderr?: string }).stderr ?? `${error}`)
    }
  }
  return failed
}

/**
 * Returns the baselines table, measuring it first if its CSV file is missing. Partial results are
 * saved in a temporary file per commit, so that an interrupted measurement can resume.
 */
const measureBaselines = async (): Promise<string> => {
  const csv = getCsvPath({ name: "baselines" })
  if (values.again) rmSync(csv, { force: true })
  if (!existsSync(csv)) {
    const partialResults = join(tmpdir(), `quorate-baselines-${MACHINE.commit}.jsonl`)
    process.stderr.write(
      `measuring baselines (about 15 minutes); saving partial results to ${partialResults}\n`
    )
    await runBench([...BASELINE_ARGS, `--keep=${partialResults}`])
    writeFileSync(csv, toBaselinesCsv(read(partialResults)))
    rmSync(partialResults)
  }
  return formatBaselines(readRows(csv))
}

/** Derives a curve name from a path. Both raft/bench.ts and raft.ts are named "raft". */
const getCurveName = (file: string): string =>
  basename(resolve(file).replace(/(\/bench)?\.[jt]s$/, ""))

/** Applies `--quick` and `--with` to a figure. */
const applyOptions = (figure: Figure): Figure => {
  const { x, curves } = figure
  return {
    ...figure,
    ...(quick && x && { x: { ...x, values: x.values.slice(0, 1) } }),
    ...(userProgram &&
      curves === PROTOCOLS && { curves: { ...curves, [getCurveName(userProgram)]: [userProgram] } })
  }
}

/** Replaces the section of the page between `<!-- NAME -->` and `<!-- / -->`. */
const fillSection = (page: string, name: string, text: string): string => {
  const begin = `<!-- ${name} -->`
  const [before, after] = page.split(begin)
  if (after === undefined) throw new Error(`missing marker ${begin} in ${PAGE}`)
  return `${before}${begin}\n${text}\n${after.slice(after.indexOf("<!-- / -->"))}`
}

const main = async (): Promise<number> => {
  const unknown = SELECTED.find((name) => !PARTS.includes(name))
  if (unknown !== undefined) usage(`unknown part "${unknown}": expected one of ${PARTS.join(", ")}`)
  if (!(RUNS >= 1)) usage(`invalid --runs "${values.runs}": expected a positive integer`)
  mkdirSync(join(out, "figures"), { recursive: true })
  // Reuse the published results, so that only the user's protocol has to be measured.
  if (userProgram !== undefined)
    cpSync("docs/project/figures", join(out, "figures"), { recursive: true })
  const figures = FIGURES.map(applyOptions)
  const texts = new Map<string, string>()
  let isComplete = true
  for (const figure of figures.filter(({ name }) => SELECTED.includes(name))) {
    if (values.again) rmSync(getCsvPath(figure), { force: true })
    for (const [curve, reason] of await measure(figure)) {
      process.stderr.write(`failed to measure ${figure.name} (${curve}): ${reason.trim()}\n`)
      isComplete = false
    }
    const rows = readRows(getCsvPath(figure))
    writeFileSync(join(out, "figures", `${figure.name}.svg`), drawFigure(figure, rows))
    texts.set(figure.name, formatFigure(figure, rows))
  }
  if (SELECTED.some((name) => PROTOCOL_FIGURES.includes(name)))
    texts.set(
      "prediction",
      formatPredictionErrors(figures.map((it) => [it, readRows(getCsvPath(it))]))
    )
  if (SELECTED.includes("baselines") && !quick) {
    try {
      texts.set("baselines", await measureBaselines())
    } catch (error) {
      process.stderr.write(`failed to measure baselines: ${error}\n`)
      isComplete = false
    }
  }
  // Read the page last, because it may have been edited during the hours of measurement.
  const page = [...texts].reduce((all, [name, text]) => fillSection(all, name, text), read(PAGE))
  writeFileSync(join(out, "benchmarks.md"), page)
  process.stderr.write(`wrote ${join(out, "benchmarks.md")}\n`)
  return isComplete ? 0 : 1
}

if (values.help) process.stdout.write(HELP)
else process.exitCode = await main()
