/** The system that the model checker explores: its protocol, its inputs and its faults. */

import type * as Context from "effect/Context"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { ProtocolSpec } from "../../server/engine/types/protocol.ts"
import type { Program } from "../simulator/client/clientProgram.ts"
import type { Stubs } from "../stubs.ts"
import type { Event } from "./automaton.ts"
import type { Identities } from "./identities.ts"
import type { ClockOptions } from "./replicaAutomaton.ts"

export interface StateSpaceOptions {
  readonly spec: ProtocolSpec
  /** The protocols of the nodes that do not run `spec`. */
  readonly specs?: ReadonlyMap<NodeId, ProtocolSpec>
  readonly system: QuorumSystem
  readonly limits?: Limits
  readonly services?: Context.Context<never> | undefined
  readonly stubs?: Stubs | undefined
  readonly byzantine: ReadonlyArray<NodeId>
  /** Returns true if Byzantine nodes may send this message. By default, they may send any. */
  readonly byzantineMessages?: ((phase: string, message: object) => boolean) | undefined
  /** The only messages that Byzantine nodes send. By default, the adversary generates them. */
  readonly byzantineEvents?: ReadonlyArray<Event> | undefined
  /** The requests, each of which can reach the nodes in `to` at any time. */
  readonly requests: ReadonlyArray<{
    readonly event: Event
    readonly to: ReadonlyArray<NodeId>
  }>
  /** The client programs, each of which is a separate process. */
  readonly programs: ReadonlyArray<Program>
  readonly identities: Identities
  /** The maximum number of restarts, across all nodes. */
  readonly crashes: number
  /** Returns how many times a node's timers may fire regardless of their deadlines. */
  readonly timers: (node: NodeId) => number
  readonly clock: ClockOptions
}
