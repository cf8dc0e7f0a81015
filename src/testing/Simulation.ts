/**
 * Deterministic simulation testing of a protocol and its clients. The simulator executes many short
 * runs in virtual time, in which nodes crash or equivocate, connections break, disks lose writes
 * and clients retry. Each run is a pure function of its seed.
 *
 * This file is the public API. For an overview of src/testing, see simulator/run/simulate.ts.
 */
import type * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Schema from "effect/Schema"
import type { Protocol } from "../runtime/protocol/protocol.ts"
import type { MethodsOf } from "../runtime/Service.ts"
import type { Verdict } from "./linearizability/properties.ts"
import { explain } from "./report/explain.ts"
import type { Options, SimulationResult } from "./simulationOptions.ts"
import { toSimulateOptions } from "./simulationSetup.ts"
import { checkRun } from "./simulator/run/checkRun.ts"
import { VacuityCheck } from "./simulator/run/coverage.ts"
import { loadSeeds, saveSeed } from "./simulator/run/files.ts"
import type { Run } from "./simulator/run/run.ts"
import { getCpuMs } from "./simulator/time/cpuMs.ts"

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
 * Effects that handlers return run synchronously, with the services of the calling Effect.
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
export const check = <Self, R, RC = never>(
  protocol: Protocol<Self, R>,
  options: Options<Self, RC>,
  property?: (run: Run<MethodsOf<Self>>) => Verdict | ReadonlyArray<Verdict>
): Effect.Effect<SimulationResult, SimulationError, R | Exclude<RC, Self>> =>
  Effect.gen(function* () {
    const context = yield* Effect.context<R | Exclude<RC, Self>>()
    const {
      runs = 100,
      seed: first = 1,
      cpuSecondsMax = Number.POSITIVE_INFINITY,
      corpus
    } = options
    const { spec } = protocol
    const base = toSimulateOptions(protocol, options, context as Context.Context<never>)
    const coverage = new VacuityCheck(spec, options, property !== undefined)
    const savedSeeds = corpus === undefined ? [] : loadSeeds(corpus, spec.name)
    const seeds = [...savedSeeds, ...Array.from({ length: runs }, (_, i) => first + i)]
    const endMs = getCpuMs() + cpuSecondsMax * 1000
    for (const seed of seeds) {
      if (coverage.runs > 0 && getCpuMs() >= endMs) break
      const checked = checkRun({ ...base, seed }, property as never)
      const { reason } = checked
      if (reason !== undefined) {
        const failed = { ...checked, reason }
        const explained = explain(options, { ...base, seed }, failed, property as never)
        if (corpus !== undefined) saveSeed(corpus, spec.name, seed, explained.message)
        return yield* new SimulationError({ seed, ...explained })
      }
      coverage.add(checked)
      options.onProgress?.(toResult(coverage))
      // Runs are synchronous, so the check can be interrupted only between two of them.
      yield* Effect.yieldNow
    }
    const reason = coverage.findVacuityReason()
    if (reason !== undefined)
      return yield* new SimulationError({ seed: first, reason, message: reason })
    return toResult(coverage)
  })

const toResult = ({ runs, completed, steps }: VacuityCheck): SimulationResult => ({
  runs,
  completed,
  steps
})
