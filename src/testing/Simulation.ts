/**
 * Tests a protocol, and the programs that call it, in many short simulated runs. Each run is a pure
 * function of its seed. Nodes crash or are Byzantine, connections break, disks lose writes, and
 * clients retry.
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
import { toSimulateOptions } from "./simulationSetup.ts"
import { checkRun } from "./simulator/run/checkRun.ts"
import { VacuityCheck } from "./simulator/run/coverage.ts"
import { explain } from "./simulator/run/explain.ts"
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

/** Names of the calls of a service that the simulator's clients can make. */
type CallName<M> = KeyOf<M, "multiparty"> | KeyOf<M, "unary">

/** `R`: the services that the programs of clients need. */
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
   *
   * @example
   * Simulation.check(Bracha, { group: "group.json", calls: { broadcast: [{ text: "a" }] } })
   */
  readonly group?: string | GroupConfig
  /**
   * Programs of clients, each in a process of its own. They may do whatever an Effect can do in
   * virtual time: call the group, sleep, retry. They must end. One that waits for a promise or for
   * IO never does. A defect, such as a failed assertion, fails the run; a typed error does not.
   */
  readonly clients?: ReadonlyArray<Effect.Effect<unknown, unknown, R>>
  /** Requests by method. Several clients send them in turns. */
  readonly calls?: { readonly [K in CallName<M>]?: ReadonlyArray<InputInit<M, K>> }
  /** Runs, with seeds `seed`, `seed` + 1, …; default 100. */
  readonly runs?: number
  /** The seed of the first run; default 1. */
  readonly seed?: number
  /** Starts no run after this many seconds of CPU time; default: all runs. */
  readonly cpuSecondsMax?: number
  /** Called after each run that has passed. */
  readonly onProgress?: (soFar: SimulationResult) => void
  /** A folder that keeps the seeds of failed runs. They run first the next time. */
  readonly corpus?: string
  /** The folder for the page that shows a failed run. Default: the system's temporary folder. */
  readonly diagramDir?: string
  /** "none": messages are delayed, and nothing else goes wrong. Default "all". */
  readonly faults?: Faults
  /**
   * The number of Byzantine nodes, or their ids. They may be silent, or send different messages to
   * each receiver. If it is given, also as 0, the fault model of the group is Byzantine. Default: a
   * crash group, or with learners a Byzantine one.
   */
  readonly byzantine?: number | ReadonlyArray<NodeId> | ByzantineOptions<Self>
  /** As in a group file: the faulty nodes that the group survives. Default: as many as can be. */
  readonly f?: number
  /** As in a group file: quorums by name. */
  readonly quorums?: QuorumRules
  /** The number of epochs. The members differ from one to the next; default 1. */
  readonly epochs?: number
  /** Nodes have disks; default true. Without disks, only as many nodes restart as may fail. */
  readonly durable?: boolean
  /** A node that the protocol needs for good. It never loses its disk. */
  readonly leader?: NodeId
  /**
   * "envelopes": messages over simple connections, fast. "links": the links of production, over
   * streams that break at any byte. Default "envelopes".
   */
  readonly transport?: NetworkKind
  /**
   * A node may miss decisions for ever, for example until the next checkpoint. Default: each
   * decision reaches all correct nodes.
   */
  readonly mayLag?: boolean
  /**
   * Checks bounded recovery at the end of each run: after more faults and a stable period, the
   * group must replace an unresponsive leader within this bound. The protocol's `leader` hook
   * identifies the leader; without it, a random node fails and a client makes one call per
   * member. The client repeats the first multiparty request of `calls`. Default: no check.
   *
   * @example
   * recovery: { timeoutMs: 500, multiple: 3 }
   */
  readonly recovery?: RecoveryBound
  /** Limits that are not drawn from the seed. */
  readonly limits?: Partial<Limits>
}

/** Byzantine nodes that follow a plan, and sign with their own keys. */
export interface ByzantineOptions<Self> {
  /** Their number, or their ids; default 1. */
  readonly nodes?: number | ReadonlyArray<NodeId>
  /** Handlers for the same service. Default: those of the correct nodes. */
  readonly faultyProtocol?: Protocol<Self, never>
  /** Changes their messages, for example into different ones for each receiver. */
  readonly attack?: Attack
}

/** A run broke a promise. The message tells what happened, and how to repeat it. */
export class SimulationError extends Data.TaggedError("SimulationError")<{
  readonly seed: number
  /** What went wrong. */
  readonly reason: string
  readonly message: string
}> {}

/** The size of a simulation without failures. */
export interface SimulationResult {
  readonly runs: number
  /** Calls that were answered, over all runs. */
  readonly completed: number
  readonly steps: number
}

/**
 * Runs `protocol` under random schedules. Checks in each run that Quorate keeps its promises, that
 * correct nodes give the same answers, that each decision reaches all of them, that clients end,
 * and `property`. Effects of entry handlers run synchronously, with the services of the context.
 *
 * Fails with {@link SimulationError} at the first run in which a check fails. It also fails if the
 * runs prove nothing: no answer, no property for the answers, or none of the wanted faults.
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
    const evidence = new VacuityCheck(spec, options, property !== undefined)
    const kept = corpus === undefined ? [] : loadSeeds(corpus, spec.name)
    const seeds = [...kept, ...Array.from({ length: runs }, (_, i) => first + i)]
    const endMs = getCpuMs() + cpuSecondsMax * 1000
    for (const seed of seeds) {
      if (evidence.runs > 0 && getCpuMs() >= endMs) break
      const checked = checkRun({ ...base, seed }, property as never)
      const { run, reason } = checked
      if (reason !== undefined) {
        const failed = { run, reason }
        const explained = explain({ ...base, seed }, failed, property as never, options.diagramDir)
        if (corpus !== undefined) saveSeed(corpus, spec.name, seed, explained.message)
        return yield* new SimulationError({ seed, ...explained })
      }
      evidence.add(checked)
      options.onProgress?.(toResult(evidence))
      // Runs are synchronous, so the check can be interrupted only between two of them.
      yield* Effect.yieldNow
    }
    const reason = evidence.findGap()
    if (reason !== undefined)
      return yield* new SimulationError({ seed: first, reason, message: reason })
    return toResult(evidence)
  })

const toResult = ({ runs, completed, steps }: VacuityCheck): SimulationResult => ({
  runs,
  completed,
  steps
})
