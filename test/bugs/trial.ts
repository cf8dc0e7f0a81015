/** One attempt to find a bug, either in the correct code or in a process that has the bug. */
import { execFile } from "node:child_process"
import { fileURLToPath } from "node:url"
import { promisify } from "node:util"
import { checkRun, type Strategy } from "../../src/testing/internal.ts"
import type { Edits } from "./bug.ts"
import { loadSuite } from "./suites.ts"

/** Simulates consecutive seeds, like `Simulation.check` without shrinking. */
interface Search {
  readonly seed: number
  readonly runs: number
  readonly cpuSecondsMax?: number
  readonly without?: ReadonlyArray<Strategy>
}

export type Trial = { readonly suite: string; readonly bug: string } & (
  | Search
  | { readonly counterexample: string }
)

export interface TrialResult {
  /** The first violation, or `undefined` if there was none. */
  readonly violation: string | undefined
  /** The number of runs, including the one that failed. */
  readonly runs: number
  readonly cpuSeconds: number
}

/** Runs a trial on the code that this process has loaded. */
export const runTrial = async (trial: Trial): Promise<TrialResult> => {
  const { options, property, bugs } = await loadSuite(trial.suite)
  const start = process.cpuUsage()
  const getCpuSeconds = (): number => {
    const { user, system } = process.cpuUsage(start)
    return (user + system) / 1e6
  }
  if ("counterexample" in trial) {
    const violation = await bugs[trial.bug]!.counterexamples![trial.counterexample]!()
    return { violation, runs: 1, cpuSeconds: getCpuSeconds() }
  }
  const { seed, cpuSecondsMax = Number.POSITIVE_INFINITY, without } = trial
  let violation: string | undefined
  let runs = 0
  while (violation === undefined && runs < trial.runs && getCpuSeconds() < cpuSecondsMax)
    violation = checkRun({ ...options, without, seed: seed + runs++ }, property).reason
  return { violation, runs, cpuSeconds: getCpuSeconds() }
}

const BUGGY_PROCESS = fileURLToPath(new URL("buggyProcess.ts", import.meta.url))

/** Runs a trial in a new process, which applies `edits` to the sources as it loads them. */
export const runTrialWithBug = async (trial: Trial, edits: Edits): Promise<TrialResult> => {
  const args = ["--conditions=quorate-source", BUGGY_PROCESS, JSON.stringify({ trial, edits })]
  const { stdout } = await promisify(execFile)(process.execPath, args)
  return JSON.parse(stdout)
}
