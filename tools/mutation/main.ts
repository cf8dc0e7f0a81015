/** `npm run tool -- mutate`. docs/project/mutation-testing.md describes the method. */
import { writeFileSync } from "node:fs"
import { stripTypeScriptTypes } from "node:module"
import { dirname } from "node:path"
import { parseArgs } from "node:util"
import { exitIfHelpRequested, makeIntegerParser, makeUsage, parseOrExit } from "../lib/options.ts"
import type { Coverage, MeasuredTest } from "./coverage.ts"
import type { Mutant } from "./mutants.ts"
import { AREAS, findPureCore } from "./scope.ts"
import { OUTPUT_DIR, startTestRunner, type TestRunner } from "./testRunner.ts"

const REPORT = `${OUTPUT_DIR}/report.json`

exitIfHelpRequested(`Usage: npm run tool -- mutate [options] [ID...]

Measure the branch coverage of the pure core, then run the tests against a random sample of
mutants, or against the mutants with the given IDs. The results are saved in ${REPORT}.

Options:
  --coverage       Measure branch coverage only
  --mutants N      The size of the sample (default: 300)
  --seed N         The seed of the sample (default: 1)
  --area NAME      Sample only one area: ${Object.keys(AREAS).join(", ")}
  --budget N       The seconds of measured test time to spend on each mutant (default: 5)
  -h, --help       Show this help

Example:
  npm run tool -- mutate --area table --mutants 50 --seed 7
`)

// These modules load this directory's packages, which the help does not need.
const { findCoveringTests, getBranchResults, measureCoverage } = await import("./coverage.ts")
const { applyMutant, drawSample, listMutants } = await import("./mutants.ts")

const usage = makeUsage("mutate")
const parseInteger = makeIntegerParser(usage)
const options = parseOrExit(usage, () => {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      coverage: { type: "boolean" },
      mutants: { type: "string", default: "300" },
      seed: { type: "string", default: "1" },
      area: { type: "string" },
      budget: { type: "string", default: "5" }
    }
  })
  return { values: { ...values, ids: positionals } }
})
const sampleSize = parseInteger("mutants", options.mutants, 1, 100_000)
const seed = parseInteger("seed", options.seed, 0, Number.MAX_SAFE_INTEGER)
const budgetMs = 1_000 * parseInteger("budget", options.budget, 1, 3_600)
if (options.area !== undefined && !Object.hasOwn(AREAS, options.area))
  usage(`unknown area "${options.area}": expected one of ${Object.keys(AREAS).join(", ")}`)

/** The estimated time to load one more test file. */
const FILE_COST_MS = 40
/** The time allowed for loading a test file. A timeout counts as a kill, so this is generous. */
const LOADING_MS_MAX = 60_000
/** The time allowed for a test, in addition to twice its measured duration. */
const TEST_SLACK_MS = 8_000

const print = (line: string): void => void process.stdout.write(`${line}\n`)

/** Prints the share of successes in each group, and in total. */
const printShares = (title: string, results: Array<readonly [string, boolean]>): void => {
  print(`\n${title}`)
  const groups = [...Map.groupBy(results, ([group]) => group)].sort(([a], [b]) => (a < b ? -1 : 1))
  for (const [group, members] of [...groups, ["total", results] as const]) {
    const successes = members.filter(([, isSuccess]) => isSuccess).length
    const percent = ((100 * successes) / members.length).toFixed(1).padStart(5)
    print(`  ${group.padEnd(16)}${percent}%  ${successes} of ${members.length}`)
  }
}

/** Selects the tests that fit the budget: the module's own tests first, then the fastest. */
const selectTests = (coverage: Coverage, mutant: Mutant): Array<MeasuredTest> => {
  const distance = ({ file }: MeasuredTest): number => {
    if (file.startsWith(mutant.file.slice(0, -"ts".length))) return 0
    return dirname(file) === dirname(mutant.file) ? 1 : 2
  }
  const candidates = findCoveringTests(coverage, mutant).sort(
    (a, b) => distance(a) - distance(b) || a.durationMs - b.durationMs
  )
  const files = new Set<string>()
  let spentMs = 0
  return candidates.filter((test) => {
    const costMs = test.durationMs + (files.has(test.file) ? 0 : FILE_COST_MS)
    // The module's own tests always run, and so does at least one test.
    if (distance(test) > 0 && files.size > 0 && spentMs + costMs > budgetMs) return false
    files.add(test.file)
    if (distance(test) > 0) spentMs += costMs
    return true
  })
}

const testMutant = async (runner: TestRunner, coverage: Coverage, mutant: Mutant) => {
  const selected = selectTests(coverage, mutant)
  if (selected.length === 0) return { status: "not covered" }
  const byFile = Map.groupBy(selected, ({ file }) => file)
  const [killedBy] = await runner.run({
    modules: new Map([[mutant.file, stripTypeScriptTypes(applyMutant(mutant))]]),
    tests: new Map([...byFile].map(([file, tests]) => [file, tests.map(({ id }) => id)])),
    getTimeoutMs: (testId) => {
      const test = selected.find(({ id }) => id === testId)
      return test === undefined ? LOADING_MS_MAX : TEST_SLACK_MS + 2 * test.durationMs
    }
  })
  return killedBy === undefined ? { status: "survived" } : { status: "killed", killedBy }
}

const selectMutants = async (): Promise<Array<Mutant>> => {
  const all = (await listMutants()).filter(({ area }) => area === (options.area ?? area))
  if (options.ids.length > 0)
    return options.ids.map(
      (id) => all.find((mutant) => mutant.id === id) ?? usage(`unknown mutant "${id}"`)
    )
  print(`Sampling ${Math.min(sampleSize, all.length)} of ${all.length} mutants with seed ${seed}`)
  return drawSample(all, seed, sampleSize)
}

const mutants = options.coverage ? [] : await selectMutants()
await using runner = await startTestRunner()
const coverage = await measureCoverage(runner)
printShares(
  "Branch coverage of the pure core",
  findPureCore().flatMap((file) =>
    getBranchResults(coverage, file).map((isCovered) => [file.split("/")[1]!, isCovered] as const)
  )
)

const report: Array<Mutant & { readonly status: string }> = []
for (const mutant of mutants) {
  const result = await testMutant(runner, coverage, mutant)
  report.push({ ...mutant, ...result })
  writeFileSync(REPORT, JSON.stringify(report, null, 2))
  const { id, file, line, functionName, original, replacement } = mutant
  const place = `${file}:${line} ${functionName}`
  print(`${report.length}/${mutants.length} ${id} ${result.status}: ${place}`)
  if (result.status !== "killed") print(`  - ${original}\n  + ${replacement.replace(/\s+/g, " ")}`)
}
if (report.length > 0)
  printShares(
    "Mutants killed",
    report.map(({ area, status }) => [area, status === "killed"])
  )
// Vitest sets a failure code whenever a test fails, which is the expected result for a mutant.
process.exitCode = 0
