/**
 * Runs one search of `npm run tool -- bugs`, and prints the result as JSON. Each search has its own
 * process, so that its CPU time does not depend on the searches before it or beside it.
 */
import type { Strategy } from "../../src/testing/internal.ts"
import type { Edits } from "./bug.ts"
import { loadSuite } from "./suites.ts"

/** Simulates consecutive seeds, like `Simulation.check` without shrinking. */
export interface Search {
  readonly name: string
  readonly suite: string
  readonly edits: Edits
  readonly seed: number
  readonly runsMax: number
  readonly cpuSecondsMax: number
  readonly without: ReadonlyArray<Strategy>
}

export interface SearchResult {
  readonly isFound: boolean
  /** The number of runs, including the one that failed. */
  readonly runs: number
  readonly cpuSeconds: number
  /** The seeds of all failed runs, including those that do not show the bug's violation. */
  readonly failed: ReadonlyArray<number>
}

const search: Search = JSON.parse(process.argv[2]!)
const { simulate, bugs } = await loadSuite(search.suite, search.edits)
const start = process.cpuUsage()
const getCpuSeconds = (): number => {
  const { user, system } = process.cpuUsage(start)
  return (user + system) / 1e6
}

let isFound = false
let runs = 0
const failed: Array<number> = []
while (!isFound && runs < search.runsMax && getCpuSeconds() < search.cpuSecondsMax) {
  const seed = search.seed + runs++
  const reason = simulate(seed, search.without)
  if (reason === undefined) continue
  failed.push(seed)
  isFound = bugs[search.name]!.violation.test(reason)
}
const result: SearchResult = { isFound, runs, cpuSeconds: getCpuSeconds(), failed }
process.stdout.write(JSON.stringify(result))
