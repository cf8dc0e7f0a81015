/** Measures which statements and branches each test executes, with Istanbul's instrumenter. */
import { hash } from "node:crypto"
import { existsSync, readFileSync, writeFileSync } from "node:fs"
import { createRequire, stripTypeScriptTypes } from "node:module"
import { type Mutant, makeOffsetOf, type Span } from "./mutants.ts"
import { AREAS, findPureCore, findSources, findTests } from "./scope.ts"
import { getTestFile, OUTPUT_DIR, type TestRunner } from "./testRunner.ts"

const { createInstrumenter } = createRequire(import.meta.url)("istanbul-lib-instrument")

const CACHE = `${OUTPUT_DIR}/coverage.json`

export interface MeasuredTest {
  readonly id: string
  readonly file: string
  readonly durationMs: number
  readonly executed: { readonly [file: string]: ReadonlyArray<string> }
}

/** A statement, or one arm of a branch. The arms of an `if` have empty spans. */
interface Counter extends Span {
  readonly id: string
  readonly isBranch: boolean
}

export interface Coverage {
  readonly sourceDigest: string
  readonly testDigests: { readonly [file: string]: string }
  readonly counters: { readonly [file: string]: ReadonlyArray<Counter> }
  readonly tests: ReadonlyArray<MeasuredTest>
}

const instrument = (file: string): { code: string; counters: Array<Counter> } => {
  // Stripping replaces types with spaces, so positions remain valid.
  const source = stripTypeScriptTypes(readFileSync(file, "utf8"))
  const instrumenter = createInstrumenter({ esModules: true })
  const code = instrumenter.instrumentSync(source, file)
  const { statementMap, branchMap } = instrumenter.lastFileCoverage()
  const offsetOf = makeOffsetOf(source)
  const toSpan = ({ start, end }: any): Span => ({
    start: offsetOf(start.line - 1, start.column),
    end: offsetOf(end.line - 1, end.column)
  })
  const counters: Array<Counter> = []
  for (const [id, location] of Object.entries(statementMap))
    counters.push({ id, isBranch: false, ...toSpan(location) })
  for (const [id, { type, locations }] of Object.entries<any>(branchMap))
    for (const [arm, location] of locations.entries()) {
      const span = type === "if" ? { start: 0, end: 0 } : toSpan(location)
      counters.push({ id: `${id}.${arm}`, isBranch: true, ...span })
    }
  return { code, counters }
}

const digestFiles = (...files: Array<string>): string =>
  hash("sha256", files.map((file) => file + readFileSync(file, "utf8")).join())

/** Runs the tests. If no measured source has changed, only new and changed test files run. */
export const measureCoverage = async (runner: TestRunner): Promise<Coverage> => {
  const targets = Object.values(AREAS).flatMap((area) => area.flatMap(([it]) => findSources(it)))
  const sources = [...new Set([...findPureCore(), ...targets])]
  const sourceDigest = digestFiles(...sources)
  const testDigests = Object.fromEntries(findTests().map((file) => [file, digestFiles(file)]))
  const cached: Coverage | undefined = existsSync(CACHE)
    ? JSON.parse(readFileSync(CACHE, "utf8"))
    : undefined
  const isCurrent = (file: string): boolean =>
    cached?.sourceDigest === sourceDigest && cached.testDigests[file] === testDigests[file]
  const tests = cached?.tests.filter(({ file }) => isCurrent(file)) ?? []
  const stale = Object.keys(testDigests).filter((file) => !isCurrent(file))
  if (stale.length === 0) return { ...cached!, tests }

  process.stderr.write(`Measuring the coverage of ${stale.length} test files\n`)
  const instrumented = sources.map((file) => ({ file, ...instrument(file) }))
  const failures = await runner.run({
    modules: new Map(instrumented.map(({ file, code }) => [file, code])),
    tests: new Map(stale.sort().map((file) => [file, undefined])),
    onPassed: (test) =>
      tests.push({
        id: test.id,
        file: getTestFile(test),
        durationMs: test.diagnostic()!.duration,
        executed: test.meta().executed ?? {}
      })
  })
  for (const failure of failures) process.stderr.write(`Excluding a failing test: ${failure}\n`)
  // Run the files with failures again next time.
  for (const file of stale) if (failures.some((it) => it.startsWith(file))) delete testDigests[file]
  const counters = Object.fromEntries(instrumented.map(({ file, counters }) => [file, counters]))
  const coverage = { sourceDigest, testDigests, counters, tests }
  writeFileSync(CACHE, JSON.stringify(coverage))
  return coverage
}

/** Returns, for each branch of the file, whether some test executed it. */
export const getBranchResults = ({ counters, tests }: Coverage, file: string): Array<boolean> => {
  const executed = new Set(tests.flatMap((test) => test.executed[file] ?? []))
  return counters[file]!.filter(({ isBranch }) => isBranch).map(({ id }) => executed.has(id))
}

/** Returns the tests that execute the mutated code. */
export const findCoveringTests = (coverage: Coverage, mutant: Mutant): Array<MeasuredTest> => {
  const { file, start, end, mutator, functionName } = mutant
  const inFile = coverage.tests.filter(({ executed }) => file in executed)
  // Top-level code runs only during the first test that loads it, but affects every test.
  if (functionName === "") return inFile
  const counters = coverage.counters[file]!.toSorted((a, b) => a.start - b.start || b.end - a.end)
  const firstInside = counters.find((it) => start <= it.start && it.end <= end)
  const enclosing = counters.findLast((it) => it.start <= start && end <= it.end)
  const counter = mutator === "BlockStatement" ? firstInside : enclosing
  // The statement that declares a function does not run when the function is called.
  const isReliable = counter !== undefined && counter.start > mutant.functionStart
  return isReliable ? inFile.filter(({ executed }) => executed[file]!.includes(counter.id)) : inFile
}
