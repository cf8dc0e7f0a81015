/** The options and the result of `Simulation.check`. */
import type * as Effect from "effect/Effect"
import type { Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { GroupConfig } from "../group/Group.ts"
import type { InputInit, KeyOf } from "../protocol/method.ts"
import type { Protocol } from "../protocol/protocol.ts"
import type { QuorumRules } from "../quorum/QuorumSystem.ts"
import type { MethodsOf } from "../runtime/Service.ts"
import type { Attack } from "./Attack.ts"
import type { Faults } from "./simulator/adversary/strategies.ts"
import type { Coverage } from "./simulator/run/coverage.ts"
import type { RecoveryBound } from "./simulator/run/recovery.ts"
import type {
  LearnerOptions,
  NetworkKind,
  SimulateOptions
} from "./simulator/run/simulateOptions.ts"
import type { Stubs } from "./stubs.ts"

/** The names of the methods that simulated clients can call. */
type CallName<M> = KeyOf<M, "multiparty"> | KeyOf<M, "unary">

/**
 * Protocols by name, which may belong to different versions of a service.
 * @inline
 */
export type NamedProtocols = { readonly [name: string]: Protocol<any, unknown> | undefined }

/**
 * The Effect services that any of the protocols requires, other than its own client.
 * @inline
 */
export type RequirementsOf<Named> = Named extends unknown
  ? {
      [Name in keyof Named]-?: Named[Name] extends Protocol<infer Self, infer R>
        ? Exclude<R, Self>
        : never
    }[keyof Named]
  : never

/**
 * The group, workload and faults of a simulation. Set at least one of `calls` and `clients`.
 *
 * @typeParam Self the generated service class
 * @typeParam R the Effect services that `clients` require
 * @typeParam Provided the services that `stubs` provide
 * @typeParam State the state of one node's `stubs`
 * @typeParam Named the return type of `protocols`
 */
export interface Options<
  Self,
  R = never,
  Provided = never,
  State = unknown,
  Named extends NamedProtocols = never,
  M = MethodsOf<Self>
> extends LearnerOptions,
    Pick<
      SimulateOptions,
      "allowBlocking" | "sites" | "windows" | "highIndexes" | "weights" | "downMax"
    > {
  /**
   * The number of nodes.
   * @defaultValue the fewest with which the protocol tolerates `f` faults, or else one fault. If
   * no option describes the group, one run in eight has fewer nodes, which tolerate no fault.
   */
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
   * Supplies the services that handlers require. It is called for each node at the start of each
   * run, so whatever it creates is fresh in every run, and survives the node's restarts as a
   * database would. Stubs may sleep, fail and use promises, but must not perform real I/O.
   * @defaultValue none: handlers have only the services of the calling Effect
   */
  readonly stubs?: Stubs<Provided, State>
  /**
   * Returns what a node runs, under a name for the reports: `{ bank: Bank }` for a role, or
   * `{ v1: Old, v2: New }` for versions, from the oldest to the newest. A node starts with any of
   * its versions, and `crash` faults upgrade it and roll it back. The protocol under test must
   * define every method that these protocols define.
   * @defaultValue the protocol under test
   */
  readonly protocols?: (node: NodeId) => Named
  /**
   * Allows correct nodes to send different replies to a call, such as signed receipts or local
   * medians. The clients of `calls` then wait for any quorum of replies.
   * @defaultValue false
   */
  readonly repliesMayDiffer?: boolean
  /**
   * The number of runs. To search for a given time instead, pass `Infinity` and `cpuSecondsMax`.
   * @defaultValue 100
   */
  readonly runs?: number
  /**
   * The seed of the first run. Each further run uses the next seed.
   * @defaultValue 1
   */
  readonly seed?: number
  /**
   * The CPU time, in seconds, after which the check stops. It always finishes the first run.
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
   * collude, equivocate and send mutated messages. Setting this option, even to 0, selects the
   * Byzantine fault model. With `faults: "none"`, only nodes that are listed by ID are Byzantine.
   * @defaultValue `f` if the protocol requires Byzantine faults. Otherwise, the group tolerates
   * crash faults only, unless it has `learners`.
   */
  readonly byzantine?: number | ReadonlyArray<NodeId> | ByzantineOptions<Self>
  /**
   * The number of faulty nodes that the group tolerates, like `f` in a group file.
   * @defaultValue the most that the protocol tolerates with this number of nodes
   */
  readonly f?: number
  /** Named quorum rules, in the same form as `quorums` in a group file. */
  readonly quorums?: QuorumRules
  /**
   * The number of epochs in each run. A run with n epochs has n - 1 membership changes.
   * @defaultValue 1
   */
  readonly epochs?: number
  /**
   * Whether nodes have a write-ahead log. Without a log, a restart loses the node's state, so no
   * more nodes restart than the group tolerates as faulty.
   * @defaultValue true
   */
  readonly durable?: boolean
  /**
   * The ID of a fixed leader that the protocol cannot replace. This node never loses its disk, and
   * is Byzantine only if `byzantine` lists its ID.
   */
  readonly leader?: NodeId
  /**
   * The level at which the network is simulated.
   * @defaultValue "envelopes"
   */
  readonly transport?: NetworkKind
  /**
   * Allows a correct node to miss decisions indefinitely, for example until the next checkpoint.
   * Otherwise, a run fails unless every decision reaches all correct nodes. If a phase ends a call
   * on one of them, the others must end it too, or report a gap.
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

/**
 * Scripted behavior for the Byzantine nodes of a simulation, which sign with their own keys.
 * @inline
 */
export interface ByzantineOptions<Self> {
  /**
   * The number of Byzantine nodes, or their IDs.
   * @defaultValue 1
   */
  readonly nodes?: number | ReadonlyArray<NodeId>
  /**
   * A different implementation of the same service, which the Byzantine nodes run.
   * @defaultValue what they would run as correct nodes
   */
  readonly faultyProtocol?: Protocol<Self, never>
  /** Rewrites, drops, delays or repeats the messages that the Byzantine nodes send. */
  readonly attack?: Attack
}

/** The totals of the passing runs of a simulation. */
export interface SimulationResult {
  /** The number of runs. */
  readonly runs: number
  /** The number of calls that completed, over all runs. */
  readonly completed: number
  /** The number of simulated events, over all runs. */
  readonly steps: number
  /** What the protocol did in the runs. */
  readonly coverage: Coverage
}
