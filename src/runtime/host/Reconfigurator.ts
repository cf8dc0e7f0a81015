/** The interface for changing the membership of a running group. */
import type * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import type { GroupConfigError, ReplicaError } from "../../group/errors.ts"
import type { GroupConfig } from "../../group/Group.ts"
import type { OldEpochInfo } from "../../server/membership/oldEpoch.ts"

/**
 * Changes the membership of a running group. A node passes it to its `onStart` callback.
 *
 * Each configuration of a group is an epoch. To move to the next one, start each new node with that
 * configuration, and call {@link change} on the current members.
 *
 * @source Lamport, Malkhi and Zhou, Stoppable Paxos, 2008
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import type { GroupConfig } from "quorate"
 * import type { Reconfigurator } from "quorate/runtime"
 *
 * // Run this on every member. After a timeout, the group may still decide on the change.
 * export const move = (node: Reconfigurator, next: GroupConfig) =>
 *   node.change(next).pipe(Effect.timeout("5 minutes"))
 * ```
 */
export interface Reconfigurator {
  /**
   * Asks for the next configuration, whose `epoch` must be one higher than the current one. The
   * node endorses it once it has reached every added or moved node at its listed address, and each
   * added node holds a recent state. Interrupting the Effect stops the asking, but an endorsement
   * stays valid. To abandon a change, ask for the current members with the same higher `epoch`.
   *
   * With a state machine, the change needs the endorsements of f + 1 members of a Byzantine group,
   * or of one member of a crash-tolerant group. Without a state machine, it needs a quorum.
   *
   * Succeeds once a quorum runs the new configuration, after which removed members may be stopped.
   * Fails with `GroupConfigError` if `config` is invalid, and with `ReplicaError` if this node
   * cannot make the change or the group has decided on another one.
   */
  readonly change: (config: GroupConfig) => Effect.Effect<void, GroupConfigError | ReplicaError>
  /** Returns why this node rejects a configuration, or else what the change is waiting for. */
  readonly explain: (config: GroupConfig) => string
  /**
   * Returns clients for the node's own services in its newest epoch, which are the same clients
   * that its handlers use. They reuse the node's connections to its peers, and call the node itself
   * in process. Returns `undefined` if the node is not accepting calls.
   */
  readonly clients: () => Context.Context<never> | undefined
  /**
   * Returns the newest epoch that this node knows, or `undefined` if it has yet to find the group.
   */
  readonly epoch: () => EpochInfo | undefined
  /** Why the group rejects every membership change. It is absent if the members can change. */
  readonly fixedReason?: string | undefined
}

/** The newest epoch that a node knows to be decided. */
export interface EpochInfo {
  /** The epoch's number. */
  readonly number: number
  /** The epoch's configuration. */
  readonly group: GroupConfig
  /**
   * The node's role in this epoch:
   * - `"candidate"`: it is joining or catching up, and does not vote in the epoch yet.
   * - `"member"`: it runs the epoch.
   * - `"retired"`: it has been removed, but the group may still need it, or it has pending Effects.
   * - `"released"`: it has been removed, and can be stopped.
   */
  readonly role: "candidate" | "member" | "retired" | "released"
  /** The members to which this node is currently connected in this epoch. */
  readonly connected: ReadonlyArray<number>
  /**
   * The members that have connected to this node at least once in this epoch. This node has
   * recorded the ID of each such member's data directory.
   */
  readonly seen: ReadonlyArray<number>
  /** The highest ID that a member has had, in this epoch or an earlier one. */
  readonly idMax: number
  /** The numbers of the epochs in this node's chain of certificates, oldest first. */
  readonly history: ReadonlyArray<number>
  /** The earlier epochs whose logs this node still keeps, oldest first. */
  readonly oldEpochs: ReadonlyArray<OldEpochInfo>
  /** The latest successor that this node has endorsed, if any. The group may still decide on it. */
  readonly endorsed: GroupConfig | undefined
}
