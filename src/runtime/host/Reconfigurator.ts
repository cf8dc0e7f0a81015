/** The interface for changing the membership of a running group. */
import type * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import type { GroupConfigError, ReplicaError } from "../../group/errors.ts"
import type { GroupConfig } from "../../group/Group.ts"
import type { EpochState } from "../../wire/messages/epochStatus.ts"

/**
 * Changes the membership of a running group. A node passes it to its `onStart` callback.
 *
 * Each configuration of a group is an epoch. A membership change has two steps: {@link announce}
 * the next epoch on all old and new members, then {@link activate} it.
 *
 * @source Lamport, Malkhi and Zhou, Stoppable Paxos, 2008
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import type { GroupConfig } from "quorate"
 * import type { Reconfigurator } from "quorate/runtime"
 *
 * // Run this on every old and new member.
 * export const prepare = (node: Reconfigurator, next: GroupConfig) => node.announce(next)
 *
 * // Then run this on at least f + 1 old members.
 * export const commit = (node: Reconfigurator, epoch: number) =>
 *   node.activate(epoch).pipe(Effect.andThen(Effect.log(`activated epoch ${epoch}`)))
 * ```
 */
export interface Reconfigurator {
  /**
   * Announces the next epoch. Call it with the same `config` on every member of the old and the new
   * epoch. The new epoch's members connect to each other, but do not serve calls in that epoch yet.
   * An earlier announcement that has not been activated is canceled.
   *
   * Fails with `GroupConfigError` if `config` is invalid, or with `ReplicaError` if this node
   * cannot make the change.
   */
  readonly announce: (config: GroupConfig) => Effect.Effect<void, GroupConfigError | ReplicaError>
  /**
   * Activates an announced epoch once this node is connected to a quorum of that epoch. Call it on
   * at least f + 1 members of the old epoch, so that a correct member is among them. The remaining
   * members follow automatically. Fails with `ReplicaError` if the epoch cannot be activated.
   */
  readonly activate: (epoch: number) => Effect.Effect<void, ReplicaError>
  /**
   * Cancels an announced epoch. Call it on every member to which the epoch was announced. Fails
   * with `ReplicaError` if the epoch is already taking effect, in which case all members move to
   * it. Revert any group file that describes the epoch, or a restart announces the epoch again.
   */
  readonly cancel: (epoch: number) => Effect.Effect<void, ReplicaError>
  /**
   * Tells this node of an epoch that the other members have moved to without it. Unlike
   * {@link announce}, it cancels nothing, and it resumes an epoch that was canceled here. The node
   * activates the epoch once its members have. An invalid or ended epoch is ignored.
   *
   * The epoch replaces a different one with the same number, unless `hasBegun` is false. Pass false
   * if the peers have only announced it, because this node may have voted in the other one.
   */
  readonly follow: (config: GroupConfig, options?: { readonly hasBegun?: boolean }) => void
  /**
   * Returns clients for the node's own services in its newest epoch, which are the same clients
   * that its handlers use. They reuse the node's connections to its peers, and call the node itself
   * in process. Returns `undefined` if the node is not accepting calls.
   */
  readonly clients: () => Context.Context<never> | undefined
  /** Returns the epochs that this node knows, in ascending order. */
  readonly epochs: () => ReadonlyArray<EpochInfo>
  /** Why the group rejects every membership change. It is absent if the members can change. */
  readonly fixedReason?: string | undefined
}

/** The status of one epoch on one node. */
export interface EpochInfo {
  /** The epoch's number. */
  readonly epoch: number
  /**
   * The epoch's state on this node:
   * - `"announced"`: its members are connecting, and it does not serve calls yet.
   * - `"active"`: it is serving calls.
   * - `"closing"`: it still serves calls, but clients are being directed to the next epoch.
   * - `"over"`: it has ended and rejects new calls.
   * - `"canceled"`: it was canceled before it took effect.
   */
  readonly state: EpochState | "canceled"
  /** The epoch's configuration. */
  readonly group: GroupConfig
  /** The members to which this node is currently connected in this epoch. */
  readonly connected: ReadonlyArray<number>
  /**
   * The members that have connected to this node at least once in this epoch. This node has
   * recorded the ID of each such member's data directory.
   */
  readonly seen: ReadonlyArray<number>
  /**
   * The connected members that have not started this epoch yet, typically because state transfer is
   * still in progress. Do not stop a replaced member while its replacement is in this list.
   */
  readonly starting: ReadonlyArray<number>
}
