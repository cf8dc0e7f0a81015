/**
 * Deterministic simulation testing of a protocol and its clients. The simulator executes many short
 * runs in virtual time, in which nodes crash or equivocate, connections break, disks lose writes
 * and clients retry. Each run is a pure function of its seed.
 *
 * This file is the public API. For an overview of src/testing, see simulator/run/simulate.ts.
 */

import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import { formatCount } from "../base/formatCount.ts"
import type { Protocol } from "../protocol/protocol.ts"
import type { MethodsOf } from "../runtime/Service.ts"
import type { Property } from "./linearizability/properties.ts"
import { explain } from "./report/explain.ts"
import type {
  NamedProtocols,
  Options,
  RequirementsOf,
  SimulationResult
} from "./simulationOptions.ts"
import { toSimulateOptions } from "./simulationSetup.ts"
import { checkSteps } from "./simulator/run/checkRun.ts"
import {
  formatCoverage,
  formatUntested,
  mergeCoverage,
  NO_COVERAGE
} from "./simulator/run/coverage.ts"
import { loadSeeds, saveSeed } from "./simulator/run/files.ts"
import type { Run } from "./simulator/run/run.ts"
import type { SimulationRun } from "./simulator/run/simulateOptions.ts"
import { VacuityCheck } from "./simulator/run/vacuity.ts"
import { runSteps } from "./simulator/time/userCode.ts"
import { TIMEOUT_HINT, TimeBudget } from "./timeBudget.ts"

export {
  type Measurement,
  type MeasureOptions,
  measure
} from "./measure.ts"
export type { Options, SimulationResult } from "./simulationOptions.ts"
export type { Run } from "./simulator/run/run.ts"

/**
 * The error with which {@link check} fails when a run violates a property, or when the runs were
 * vacuous, which means that they passed without testing anything.
 */
export class SimulationError extends Schema.TaggedError<SimulationError>()("SimulationError", {
  /** The seed of the failed run. To reproduce the failure, pass `{ seed, runs: 1 }`. */
  seed: Schema.Number,
  /** A description of the violation. */
  reason: Schema.String,
  /** The full failure report, which explains how to reproduce the run. */
  message: Schema.String
}) {}

/**
 * Tests a protocol in the deterministic simulator, under random schedules and faults. Besides
 * `property`, each run checks Quorate's own guarantees, that correct nodes send the same replies,
 * that every decision reaches all correct nodes, and that clients terminate.
 *
 * A passing check prints what the runs covered, and warns about handlers that never ran and lanes
 * whose limits were not reached. Under Vitest, it stops before the test would time out, and reports
 * how many runs have passed.
 *
 * Effects that handlers return run in virtual time, with their node's `stubs` and the services of
 * the calling Effect. Under Node.js they may use promises, and real I/O fails the run.
 *
 * @param protocol the implementation to test
 * @param options the group, the workload and the faults
 * @param property returns one or more verdicts for a finished run, all of which must hold
 * @returns an Effect that reports the totals, or fails with a {@link SimulationError} for the first
 * failing run. It also fails if the runs were vacuous: no call completed, no reply was checked, or
 * a requested fault never occurred. Invalid options cause a defect.
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import type { Protocol } from "quorate"
 * import { Simulation } from "quorate/testing"
 * import type { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * declare const Bracha: Protocol<ReliableBroadcast, never>
 *
 * await Effect.runPromise(
 *   Simulation.check(
 *     Bracha,
 *     { nodes: 4, byzantine: 1, calls: { broadcast: [{ text: "a" }, { text: "b" }] } },
 *     (run) => [run.agreement("broadcast", ({ text }) => text), run.replied("broadcast", 3)]
 *   )
 * )
 * ```
 */
export const check = <
  Self,
  R,
  RC = never,
  Provided = never,
  State = unknown,
  Named extends NamedProtocols = never
>(
  protocol: Protocol<Self, R>,
  options: Options<Self, RC, Provided, State, Named>,
  property?: Property<Run<MethodsOf<Self>, State>>
): Effect.Effect<
  SimulationResult,
  SimulationError,
  Exclude<R | RequirementsOf<Named>, Self | Provided> | Exclude<RC, Self>
> =>
  Effect.gen(function* () {
    const context = yield* Effect.context<never>()
    const {
      runs = 100,
      seed: first = 1,
      cpuSecondsMax = Number.POSITIVE_INFINITY,
      corpus
    } = options
    const { spec } = protocol
    const base = toSimulateOptions(protocol, options, context)
    const vacuity = new VacuityCheck(spec, options, property !== undefined)
    const savedSeeds = corpus === undefined ? [] : loadSeeds(corpus, spec.name)
    let result: SimulationResult = { runs: 0, completed: 0, steps: 0, coverage: NO_COVERAGE }
    const budget = new TimeBudget(cpuSecondsMax)
    for (let i = 0; i < savedSeeds.length + runs && (i === 0 || !budget.isSpent()); i++) {
      const seed = savedSeeds[i] ?? first + i - savedSeeds.length
      const shouldAbort = i === 0 ? budget.mustReport : budget.isSpent
      const checked = yield* runSteps(checkSteps({ ...base, seed, shouldAbort }, property as never))
      if (checked.run.isAborted) break
      const { reason } = checked
      if (reason !== undefined) {
        const failed = { ...checked, reason }
        const explained = yield* runSteps(
          explain(options, { ...base, seed }, failed, property as never, budget)
        )
        if (corpus !== undefined) saveSeed(corpus, spec.name, seed, explained.message)
        return yield* new SimulationError({ seed, ...explained })
      }
      vacuity.add(checked)
      result = addRun(result, checked.run)
      options.onProgress?.(result)
      // The check can be interrupted only between two runs.
      yield* Effect.yieldNow
    }
    const isCutShort = result.runs < savedSeeds.length + runs && budget.isTestEnding()
    const hints = isCutShort ? [TIMEOUT_HINT] : []
    const reason =
      isCutShort && result.runs === 0
        ? "no run finished in time"
        : vacuity.findVacuityReason(result)
    if (reason !== undefined) {
      const message = [reason, ...hints].join("\n")
      return yield* new SimulationError({ seed: first, reason, message })
    }
    print(spec.name, result, [...hints, ...vacuity.warnings])
    return result
  })

const addRun = (totals: SimulationResult, run: SimulationRun): SimulationResult => ({
  runs: totals.runs + 1,
  completed: totals.completed + run.completed,
  steps: totals.steps + run.steps,
  coverage: mergeCoverage(totals.coverage, run.coverage)
})

/** Uses the global console, because `it.effect` replaces Effect's console with a silent one. */
const print = (
  protocol: string,
  { runs, completed, coverage }: SimulationResult,
  warnings: ReadonlyArray<string>
): void => {
  const calls = formatCount(completed, "completed call")
  const totals = `${formatCount(runs, "run")} passed, with ${calls}`
  const { log, warn } = globalThis.console
  log([`${protocol}: ${totals}`, ...formatCoverage(coverage)].join("\n"))
  for (const warning of [...warnings, ...formatUntested(coverage)]) warn(warning)
}
