/** `npm run tool -- bugs`: measures how soon the default simulation finds each injected bug. */
import { execFile } from "node:child_process"
import { fileURLToPath } from "node:url"
import { parseArgs, promisify } from "node:util"
import * as Effect from "effect/Effect"
import { STRATEGIES } from "../../src/testing/internal.ts"
import {
  exitIfHelpRequested,
  formatChoices,
  makeIntegerParser,
  makeUsage,
  parseOrExit
} from "../../tools/lib/options.ts"
import type { Search, SearchResult } from "./searchProcess.ts"
import { type ListedBug, listBugs, loadSuite } from "./suites.ts"

/** The default number of runs of `Simulation.check`. */
const DEFAULT_RUNS = 100
/** The distance between the first seeds of two searches, which no search covers. */
const SEED_STEP = 1_000_000

exitIfHelpRequested(`Usage: npm run tool -- bugs [options] [NAME...]

Inject each bug of test/bugs/protocols, and run the default simulation until it fails. Print the
median runs and CPU time as a Markdown table. NAME selects the bugs whose names start with it.

Options:
  --seed S         Seed of the first run (default: 1)
  --searches N     Number of searches per bug, ${SEED_STEP} seeds apart (default: 1)
  --seconds N      CPU time after which a search ends (default: 60)
  --runs N         Number of runs after which a search ends (default: no limit)
  --without NAMES  Comma-separated strategies to disable:
${formatChoices(STRATEGIES, 21)}
  --workers N      Number of bugs to search for at once (default: 1)
  -h, --help       Show this help

Example:
  npm run tool -- bugs raft --seed 5000 --searches 3

Exit code: 0 after a measurement, 1 if a run also fails without the bug, 2 for invalid options.
`)

const usage = makeUsage("bugs")
const { values, positionals } = parseOrExit(usage, () => ({
  values: parseArgs({
    allowPositionals: true,
    options: {
      seed: { type: "string", default: "1" },
      searches: { type: "string", default: "1" },
      seconds: { type: "string", default: "60" },
      runs: { type: "string", default: String(SEED_STEP) },
      without: { type: "string" },
      workers: { type: "string", default: "1" }
    }
  })
}))
const parseInteger = makeIntegerParser(usage)
const firstSeed = parseInteger("seed", values.seed, 1, 2 ** 48)
const searches = parseInteger("searches", values.searches, 1, 1000)
const cpuSecondsMax = parseInteger("seconds", values.seconds, 1, 86_400)
const runsMax = parseInteger("runs", values.runs, 1, SEED_STEP)
const concurrency = parseInteger("workers", values.workers, 1, 1024)
const without = (values.without?.split(",") ?? []).map(
  (name) => STRATEGIES.find((it) => it === name) ?? usage(`unknown strategy "${name}"`)
)

const all = await listBugs()
for (const prefix of positionals)
  if (!all.some(({ name }) => name.startsWith(prefix))) usage(`no bug starts with "${prefix}"`)
const bugs = all.filter(
  ({ name }) => positionals.length === 0 || positionals.some((it) => name.startsWith(it))
)

const MISSED = { runs: Number.POSITIVE_INFINITY, cpuSeconds: Number.POSITIVE_INFINITY, seed: 0 }

const SEARCH_PROCESS = fileURLToPath(new URL("searchProcess.ts", import.meta.url))

const search = async ({ name, suite, edits }: ListedBug, first: number) => {
  const request: Search = { name, suite, edits, seed: first, runsMax, cpuSecondsMax, without }
  const args = ["--conditions=quorate-source", SEARCH_PROCESS, JSON.stringify(request)]
  const { stdout } = await promisify(execFile)(process.execPath, args)
  const result: SearchResult = JSON.parse(stdout)
  const correct = await loadSuite(suite)
  for (const seed of result.failed) {
    const control = correct.simulate(seed, without)
    if (control === undefined) continue
    console.error(`${suite} fails with seed ${seed} without a bug: ${control}`)
    process.exitCode = 1
    return MISSED
  }
  return result.isFound ? { ...result, seed: first + result.runs - 1 } : MISSED
}

/** Of an even number of values, returns the higher of the two in the middle. */
const median = (values: ReadonlyArray<number>): number =>
  values.toSorted((a, b) => a - b)[values.length >> 1]!

const measure = async (bug: ListedBug) => {
  const results: Array<typeof MISSED> = []
  // Once half of the searches have missed the bug, the rest cannot change the median.
  for (let misses = 0; results.length < searches && 2 * misses < searches;) {
    results.push(await search(bug, firstSeed + results.length * SEED_STEP))
    if (results.at(-1) === MISSED) misses++
  }
  const found = results.filter((it) => it !== MISSED)
  const runs = median(results.map((it) => it.runs))
  const cpuSeconds = median(results.map((it) => it.cpuSeconds))
  const cost = Number.isFinite(runs) ? `${runs} | ${cpuSeconds.toFixed(1)}` : "Missed | Missed"
  console.log(
    `| ${bug.name} | ${found.length} of ${results.length} | ${cost} | ${found[0]?.seed ?? ""} |`
  )
  return { runs, cpuSeconds }
}

console.log("| Bug | Found | Runs | CPU seconds | A failing seed |\n|---|---|---|---|---|")
const medians = await Effect.runPromise(
  Effect.forEach(bugs, (bug) => Effect.promise(() => measure(bug)), { concurrency })
)
const formatShare = ({ length }: ReadonlyArray<unknown>): string =>
  `${length} of ${bugs.length} (${Math.floor((100 * length) / bugs.length)}%)`
const inTime = formatShare(medians.filter((it) => it.cpuSeconds <= cpuSecondsMax))
const byDefault = formatShare(medians.filter((it) => it.runs <= DEFAULT_RUNS))
console.log(
  `\nFound within ${cpuSecondsMax} s: ${inTime}. Within ${DEFAULT_RUNS} runs: ${byDefault}.`
)
