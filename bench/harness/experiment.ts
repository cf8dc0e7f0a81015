/** The contents of an experiment file. See cli/bench.ts for a map of this directory. */
import type * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import type { Group, GroupConfig } from "../../src/group/Group.ts"
import type { Protocol } from "../../src/protocol/protocol.ts"
import type { Transport } from "../../src/runtime/transport/Transport.ts"
import type { Attack } from "../../src/testing/Attack.ts"
import type { Costs } from "../../src/testing/measure.ts"
import type { Sites } from "../../src/testing/simulator/network/sites.ts"

/**
 * `KIND[:NODES][@start]`, such as `"crash:leader"` or `"pause:2+3@start"`. `pause` stops a process
 * without closing its connections, and `byzantine` starts the system's `attack`. `NODES` is node 1
 * by default. It is `leader` or an ID, then further IDs after `+`, or `f` for f nodes that include
 * the leader. The fault strikes when the measurement begins, or with `@start` before the warm-up.
 * @inline
 */
export type Fault = "none" | `${"crash" | "pause" | "byzantine"}${"" | `${":" | "@"}${string}`}`

/**
 * The settings that would decide a comparison if its systems differed in them. Every baseline uses
 * them, and your own system can read them from its point. A result has a warning if one of them
 * has limited it.
 * @inline
 */
export interface Tuning {
  /**
   * The maximum number of calls in one proposal.
   * @defaultValue 512
   */
  readonly batchMax: number
  /**
   * The time after which a client gives up on a call, in milliseconds.
   * @defaultValue 5,000, as for any call
   */
  readonly deadlineMs: number
  /**
   * How long a node waits for a leader before any backoff, in milliseconds.
   * @defaultValue 1,000
   */
  readonly timeoutMs: number
}

/**
 * One combination of an experiment's settings.
 * @inline
 */
export interface Point extends Tuning {
  /** The system's name in the experiment. */
  readonly system: string
  /** The number of nodes. */
  readonly nodes: number
  /** The number of calls in flight, if the loop is closed. */
  readonly inflight?: number | undefined
  /** The number of calls that start per second, if the loop is open. */
  readonly ratePerSec?: number | undefined
  /** The number of clients in each generator, if the loop is closed and the experiment sets it. */
  readonly clients?: number | undefined
  /** The size that a call's payload should have. */
  readonly payloadBytes: number
  /** The fault under which the system is measured. */
  readonly fault: Fault
  /** The clients' site, if the experiment has `sites`. */
  readonly site?: string | undefined
}

/**
 * A value, or a function that returns it for each point.
 * @inline
 */
export type ByPoint<A> = A | ((point: Point) => A)

/**
 * A Quorate protocol and the call to measure.
 * @inline
 */
export interface ProtocolSystem<Self = any, R = any> {
  /** The generated service class. */
  readonly service: Context.Key<Self, any> & {
    /** The client's layer. */
    readonly layer: Layer.Layer<Self, never, Group | Transport>
  }
  /** The protocol that the nodes run. Its requirements determine the group. */
  readonly protocol: ByPoint<Protocol<Self, R>>
  /** The operation that the clients repeat. */
  readonly call: ByPoint<Effect.Effect<unknown, unknown, NoInfer<Self>>>
  /**
   * Runs once before the first call, for example to make node 1 the leader.
   * @defaultValue nothing
   */
  readonly setup?: Effect.Effect<unknown, unknown, NoInfer<Self>>
  /**
   * The services that the protocol's handlers require.
   * @defaultValue none
   */
  readonly layer?: Layer.Layer<NoInfer<R>>
  /**
   * The behavior of the faulty nodes under the fault `"byzantine"`.
   * @defaultValue the system skips that fault
   */
  readonly attack?: Attack
  /**
   * The nodes whose proposals make up one decision, which determines the size of a full decision.
   * @defaultValue `"one"`
   */
  readonly proposers?: "one" | "all"
  /**
   * Fields of the group file.
   * @defaultValue what the protocol requires, or else a crash-tolerant group without disks. Links
   * are encrypted.
   */
  readonly group?: Partial<
    Pick<GroupConfig, "faults" | "f" | "quorums" | "durable" | "security" | "transport">
  >
}

/**
 * The surroundings of one process. A load generator's `inflight` or `ratePerSec` is its own share.
 * @inline
 */
export interface Placement extends Point {
  /** The `host:port` of each node, in the order of their IDs. */
  readonly addresses: ReadonlyArray<string>
  /** A second `host:port` for each node, for systems that separate peers from clients. */
  readonly peerAddresses: ReadonlyArray<string>
  /** An empty directory, which is deleted after the run. */
  readonly directory: string
}

/**
 * The surroundings of one node.
 * @inline
 */
export interface NodePlacement extends Placement {
  /** The node's ID, from 1. */
  readonly id: number
  /** The `host:port` on which to listen. Behind NAT, it differs from the node's own address. */
  readonly listen: string
  /** The same for the node's entry in `peerAddresses`. */
  readonly peerListen: string
}

/**
 * Any other system, to compare a protocol with. It cannot run in virtual time or with `sites`.
 * @inline
 */
export interface ExternalSystem {
  /**
   * Runs once on your machine, and returns the paths of programs to add to every host's `PATH`.
   * @defaultValue none
   */
  readonly build?: () => ReadonlyArray<string>
  /** Starts a node and resolves once it listens, or returns the command that starts it. */
  readonly serve: (placement: NodePlacement) => Promise<void> | ReadonlyArray<string>
  /**
   * Connects, and resolves to a function that starts one call from the client with that index.
   * Alternatively, returns the command of a load generator (see the benchmarking guide).
   */
  readonly connect: (
    placement: Placement
  ) => Promise<(done: (failed: boolean) => void, client: number) => void> | ReadonlyArray<string>
}

/** Something to measure. Create it with {@link defineSystem}. */
export type System = ProtocolSystem | ExternalSystem

/** The systems to measure, and the settings to sweep in every combination. */
export interface Experiment extends Partial<Tuning> {
  /** The systems, by name. The report compares the first with each of the others. */
  readonly systems: { readonly [name: string]: System }
  /**
   * The sizes of the group. A size that a protocol does not support is skipped.
   * @defaultValue the smallest group that tolerates a fault
   */
  readonly nodes?: ReadonlyArray<number>
  /**
   * Closed loops, each of which keeps this many calls in flight, up to 50,000.
   * @defaultValue `[64]`, unless `ratePerSec` is set
   */
  readonly inflight?: ReadonlyArray<number>
  /**
   * The numbers of clients among which each generator divides its closed loop, up to one for each
   * call. A client has its own key and connections, and only its own calls can share a bundle.
   * @defaultValue one, and another for every 512 calls in flight
   */
  readonly clients?: ReadonlyArray<number>
  /**
   * Open loops, each of which starts this many calls per second regardless of completions.
   * @defaultValue none
   */
  readonly ratePerSec?: ReadonlyArray<number>
  /**
   * The payload sizes, which a system's `call` receives.
   * @defaultValue `[16]`
   */
  readonly payloadBytes?: ReadonlyArray<number>
  /**
   * The faults, each of which affects at most f nodes.
   * @defaultValue `["none"]`
   */
  readonly fault?: ReadonlyArray<Fault>
  /**
   * A wide-area network to emulate.
   * @defaultValue no added delay
   */
  readonly sites?: Sites
  /**
   * The clients' sites.
   * @defaultValue the first of `sites`
   */
  readonly site?: ReadonlyArray<string>
  /**
   * The number of runs of each point. Six give a 95% confidence interval. Virtual time is
   * deterministic, and has one.
   * @defaultValue 3
   */
  readonly repetitions?: number
  /**
   * The duration of the warm-up, which is the same for every system.
   * @defaultValue 30, or 1 in virtual time
   */
  readonly warmupSeconds?: number
  /**
   * The duration of each measurement.
   * @defaultValue 10, or 5 in virtual time
   */
  readonly seconds?: number
  /**
   * The number of processes that share the load.
   * @defaultValue one on each machine that has a node
   */
  readonly generators?: number
  /**
   * Overrides for the CPU costs in virtual time, in microseconds.
   * @defaultValue costs that were fitted to real nodes
   */
  readonly costUs?: Partial<Costs>
}

/**
 * Checks the types of a system for {@link defineExperiment}.
 *
 * @param system a Quorate protocol with a call, or another system to compare it with
 * @returns the same value
 * @example
 * ```ts
 * import { defineSystem } from "quorate/bench"
 * import { Bracha, ReliableBroadcast } from "quorate/blocks"
 *
 * export const bracha = defineSystem({
 *   service: ReliableBroadcast,
 *   protocol: Bracha,
 *   call: ({ payloadBytes }) => {
 *     const text = "a".repeat(payloadBytes)
 *     return ReliableBroadcast.use((client) => client.broadcast({ text }))
 *   }
 * })
 * ```
 */
export const defineSystem = <Self, R = never>(
  system: ProtocolSystem<Self, R> | ExternalSystem
): System => system

/**
 * Checks the types of an experiment, which a file for `quorate bench` must export as its default.
 *
 * @param experiment the systems to measure, and the settings to sweep
 * @returns the same value
 * @example
 * ```ts
 * import { defineExperiment, type System } from "quorate/bench"
 *
 * declare const bracha: System
 *
 * export default defineExperiment({ systems: { bracha }, nodes: [4, 7], inflight: [1, 16, 256] })
 * ```
 */
export const defineExperiment = (experiment: Experiment): Experiment => experiment

export const resolveAt = <A extends object>(value: ByPoint<A>, point: Point): A =>
  typeof value === "function" ? value(point) : value
