/**
 * Deterministic simulation testing of a protocol and its clients. The simulator executes many short
 * runs in virtual time, in which nodes crash or equivocate, connections break, disks lose writes
 * and clients retry. Each run is a pure function of its seed.
 *
 * This file is the public API. For an overview of src/testing, see simulator/run/simulate.ts.
 */
import type * as Context from "effect/Context"
import * as Data from "effect/Data"
import * as Effect from "effect/Effect"
import type { Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { QuorumRules } from "../quorum/QuorumSystem.ts"
import type { GroupConfig } from "../runtime/group/Group.ts"
import type { InputInit, KeyOf, MethodsOf, Protocol } from "../runtime/Service.ts"
import type { Attack } from "../runtime/server/Attack.ts"
import type { Verdict } from "./linearizability/properties.ts"
import { explain } from "./report/explain.ts"
import { toSimulateOptions } from "./simulationSetup.ts"
import { checkRun } from "./simulator/run/checkRun.ts"
import { VacuityCheck } from "./simulator/run/coverage.ts"
import { loadSeeds, saveSeed } from "./simulator/run/files.ts"
import type { RecoveryBound } from "./simulator/run/recovery.ts"
import type { Run } from "./simulator/run/run.ts"
import type {
  Faults,
  LearnerOptions,
  NetworkKind,
  SimulateOptions
} from "./simulator/run/simulateOptions.ts"
import { getCpuMs } from "./simulator/time/cpuMs.ts"

export {
  type Costs,
  type Fault,
  type Measurement,
  type MeasureOptions,
  measure
} from "./measure.ts"
export type { Run } from "./simulator/run/run.ts"

/** The names of the methods that simulated clients can call. */
type CallName<M> = KeyOf<M, "multiparty"> | KeyOf<M, "unary">

/**
 * The group, workload and faults of a simulation. Set either `nodes` or `group`, and at least one
 * of `calls` and `clients`.
 *
 * @typeParam Self the generated service class
 * @typeParam R the Effect services that `clients` require
 */
export interface Options<Self, R = never, M = MethodsOf<Self>>
  extends LearnerOptions,
    Pick<SimulateOptions, "allowBlocking" | "sites" | "windows" | "highIndexes"> {
  /** The number of nodes. Required unless `group` is set. */
  readonly nodes?: number
  /**
   * The path or the contents of a group file, so that you can simulate the file that you deploy.
   * The file determines the members, the fault model, durability, quorums, learners, link
   * encryption and limits, so the corresponding options must not be set. Addresses are not dialed,
   * and the file needs no keys. In a Byzantine group, `byzantine` defaults to the number of
   * tolerated faults, or to 0 if the group has learners.
   */
  readonly group?: string | GroupConfig
  /**
   * Effects that call the group, each as a separate client. They run in virtual time, so they can
   * sleep and retry, but they must terminate and must not wait for a promise or for I/O. A defect,
   * such as a failed assertion, fails the run; a typed error does not.
   */
  readonly clients?: ReadonlyArray<Effect.Effect<unknown, unknown, R>>
  /**
   * The requests to send, by method: `{ broadcast: [{ text: "a" }, { text: "b" }] }`. Several
   * generated clients send them in rotation.
   */
  readonly calls?: { readonly [K in CallName<M>]?: ReadonlyArray<InputInit<M, K>> }
  /**
   * The number of runs.
   * @defaultValue 100
   */
  readonly runs?: number
  /**
   * The seed of the first run. Each further run uses the next seed.
   * @defaultValue 1
   */
  readonly seed?: number
  /**
   * The CPU time, in seconds, after which no further run starts. At least one run is executed.
   * @defaultValue no limit
   */
  readonly cpuSecondsMax?: number
  /** Receives the totals so far after each passing run. */
  readonly onProgress?: (soFar: SimulationResult) => void
  /**
   * A directory in which to save the seeds of failed runs. Later checks run those seeds first.
   * @defaultValue none: seeds are not saved
   */
  readonly corpus?: string
  /**
   * The directory in which to write the HTML diagram of a failed run.
   * @defaultValue the operating system's temporary directory
   */
  readonly diagramDir?: string
  /**
   * The kinds of faults to inject.
   * @defaultValue "all"
   */
  readonly faults?: Faults
  /**
   * The number of Byzantine nodes, their IDs, or a description of their behavior. By default they
   * drop messages or equivocate at random. Setting this option, even to 0, selects the Byzantine
   * fault model.
   * @defaultValue none: the group tolerates crash faults only, unless it has `learners`
   */
  readonly byzantine?: number | ReadonlyArray<NodeId> | ByzantineOptions<Self>
  /**
   * The number of faulty nodes that the group tolerates, like `f` in a group file.
   * @defaultValue the maximum for the number of nodes and the fault model
   */
  readonly f?: number
  /** Named quorum rules, in the same form as `quorums` in a group file. */
  readonly quorums?: QuorumRules
  /**
   * The number of epochs in each run. An epoch is a period with a fixed membership, so a run with
   * n epochs has n - 1 membership changes.
   * @defaultValue 1
   */
  readonly epochs?: number
  /**
   * Whether nodes have a write-ahead log. Without a log, a restart loses the node's state, so no
   * more nodes restart than the group tolerates as faulty.
   * @defaultValue true
   */
  readonly durable?: boolean
  /** The ID of a fixed leader that the protocol cannot replace. This node never loses its disk. */
  readonly leader?: NodeId
  /**
   * The level at which the network is simulated.
   * @defaultValue "envelopes"
   */
  readonly transport?: NetworkKind
  /**
   * Allows a correct node to miss decisions indefinitely, for example until the next checkpoint.
   * Otherwise, a run fails unless every decision reaches all correct nodes.
   * @defaultValue false
   */
  readonly mayLag?: boolean
  /**
   * Checks bounded recovery at the end of each run. The simulator injects more faults, leaves the
   * group stable for a while, and then makes the leader fail. A call must then complete within this
   * bound, for example `{ timeoutMs: 500, multiple: 3 }`. The call is the first multiparty request
   * of `calls`.
   *
   * The protocol's `leader` hook identifies the leader. If the protocol has no such hook, a random
   * node fails instead, and the call is repeated as many times as the group has members.
   * @defaultValue no check
   */
  readonly recovery?: RecoveryBound
  /**
   * Fixed values for resource limits, some of which the simulator otherwise derives from the seed.
   */
  readonly limits?: Partial<Limits>
}

/** Scripted behavior for the Byzantine nodes of a simulation, which sign with their own keys. */
export interface ByzantineOptions<Self> {
  /**
   * The number of Byzantine nodes, or their IDs.
   * @defaultValue 1
   */
  readonly nodes?: number | ReadonlyArray<NodeId>
  /**
   * A different implementation of the same service, which the Byzantine nodes run.
   * @defaultValue the protocol under test
   */
  readonly faultyProtocol?: Protocol<Self, never>
  /** Rewrites, drops, delays or repeats the messages that the Byzantine nodes send. */
  readonly attack?: Attack
}

/**
 * The error with which {@link check} fails when a run violates a property, or when the runs were
 * vacuous, which means that they passed without testing anything.
 */
export class SimulationError extends Data.TaggedError("SimulationError")<{
  /** The seed of the failed run. To reproduce the failure, pass `{ seed, runs: 1 }`. */
  readonly seed: number
  /** A description of the violation. */
  readonly reason: string
  /** The full failure report, which explains how to reproduce the run. */
  readonly message: string
}> {}

/** The totals of the passing runs of a simulation. */
export interface SimulationResult {
  /** The number of runs. */
  readonly runs: number
  /** The number of calls that completed, over all runs. */
  readonly completed: number
  /** The number of simulated events, over all runs. */
  readonly steps: number
}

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
    const reason = coverage.findGap()
    if (reason !== undefined)
      return yield* new SimulationError({ seed: first, reason, message: reason })
    return toResult(coverage)
  })

const toResult = ({ runs, completed, steps }: VacuityCheck): SimulationResult => ({
  runs,
  completed,
  steps
})
