/** What a program may ask of a running node: other members for its group, and its own clients. */
import type * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import type { EpochState } from "../../wire/messages/epochState.ts"
import type { GroupConfigError, ReplicaError } from "../group/errors.ts"
import type { GroupConfig } from "../group/Group.ts"

export interface Reconfigurator {
  /**
   * Announces the next epoch, which `config` describes. Call it with the same `config` at each
   * member of the old and of the new epoch. The members of the new epoch connect to each other, and
   * take no calls in it yet. An epoch that was announced before and is not active yet is canceled.
   */
  readonly announce: (config: GroupConfig) => Effect.Effect<void, GroupConfigError | ReplicaError>
  /**
   * Activates an announced epoch, once this node is connected to a quorum of it. Call it at f + 1
   * members of the old epoch or more, so that one of them is correct: the others follow.
   */
  readonly activate: (epoch: number) => Effect.Effect<void, ReplicaError>
  /**
   * Cancels an announced epoch. Call it at each member to which it was announced. Fails where the
   * epoch takes effect already: then all members go on with it.
   */
  readonly cancel: (epoch: number) => Effect.Effect<void, ReplicaError>
  /**
   * Clients of the node's own services in its newest epoch, as Effects of its handlers have them.
   * They use the links of the node, and reach it without one. `undefined`: the node takes no calls.
   */
  readonly clients: () => Context.Context<never> | undefined
  /** The epochs that this node knows, in order. */
  readonly epochs: () => ReadonlyArray<EpochInfo>
}

export interface EpochInfo {
  readonly epoch: number
  readonly state: EpochState | "canceled"
  /** The content of its group file. */
  readonly group: GroupConfig
  /** The members to which this node has an open channel in this epoch. */
  readonly connected: ReadonlyArray<number>
  /** Members that have ever connected to this node in this epoch, each with its data folder. */
  readonly seen: ReadonlyArray<number>
  /**
   * The connected members that have not begun with this epoch. A new member of a replicated
   * application fetches the state first. Until then do not stop the member whose place it takes.
   */
  readonly starting: ReadonlyArray<number>
}
