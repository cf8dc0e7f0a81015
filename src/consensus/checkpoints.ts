/** Checkpoints, garbage collection and state transfer for Byzantine protocols. */

import { LIMITS } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { ReadOnly } from "../protocol/stateful.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Directive, Step } from "../server/engine/types/directive.ts"
import type { Snapshot, SnapshotMetadata } from "../server/engine/types/snapshot.ts"

/**
 * Returns true if the nodes should take a checkpoint after `slot`.
 *
 * Nodes accept messages only for the window of slots from `lowWatermark` to `last`, and the window
 * advances only when a quorum confirms a checkpoint. The checkpoint interval is half of the window,
 * so that the nodes can keep working on the second half while they wait for that quorum.
 *
 * @param slot the slot that is being applied
 * @param lane the lane of slots, such as `lanes.slots`
 */
export const isCheckpoint = (slot: number, { window }: { readonly window: number }): boolean =>
  slot % Math.ceil(window / 2) === 0

/** Takes a snapshot, offers it for state transfer and broadcasts its digest. */
const announceCheckpoint = ({
  snapshot,
  offer,
  forward
}: CheckpointContext): ReadonlyArray<Directive> => {
  const checkpoint = snapshot()
  const { index: slot, digest, length } = checkpoint
  return [offer(checkpoint), forward.checkpoint({ slot, digest, length })]
}
interface CheckpointContext {
  readonly snapshot: () => Snapshot
  readonly offer: (snapshot: Snapshot) => Directive
  readonly forward: {
    readonly checkpoint: (state: {
      readonly slot: number
      readonly digest: Uint8Array
      readonly length: number
    }) => Directive
  }
}

/** @inline */
type LaneProgress = { readonly applied: number; readonly fetching: number; readonly window: number }

/**
 * How far a node is behind a checkpoint, at one moment.
 * @inline
 */
type Lag = {
  /** The index that the node has applied, or will have applied after its current transfer. */
  readonly applied: number
  /** The number of indexes from there to the checkpoint. */
  readonly behind: number
  /** Whether the node is catching up from messages, so that it should not fetch the snapshot. */
  readonly isClosingIn: boolean
  /** The milliseconds to wait before the next assessment: a quarter of the fastest transfer. */
  readonly waitMs: number
}

/**
 * Decides whether a node that is behind a checkpoint should fetch its snapshot.
 *
 * The others advance during each transfer, so a node that fetches whenever it pauses would never
 * catch up. Nor would one that waits too long, because the next transfer then takes as long as the
 * last. Assess the lag again after `waitMs` or more, and fetch unless the node is closing in. More
 * than a window behind, it must reduce its lag for that. A Byzantine leader could otherwise keep it
 * behind, by sending it one old proposal at a time.
 *
 * @param lane the state machine's lane, such as `lanes.slots`
 * @param offered the latest snapshot that a correct node has announced
 * @param before the previous result, if there is one
 */
export const assessLag = (
  lane: LaneProgress,
  offered: Pick<SnapshotMetadata, "index" | "length">,
  before?: Lag
): Lag => {
  const { window } = lane
  const applied = Math.max(lane.applied, lane.fetching)
  const behind = offered.index - applied
  const isClosingIn =
    before !== undefined && applied > before.applied && (behind <= window || behind < before.behind)
  const waitMs = Math.floor((250 * offered.length) / LIMITS.fetchBytesPerSecond)
  return { applied, behind, isClosingIn, waitMs }
}

/** The time that a node has to close in on a checkpoint, in addition to `waitMs`. */
const CATCH_UP_MS = 250

/**
 * The number of announcements that the nodes keep of each member. The nodes that hold a stable
 * checkpoint can be up to two checkpoints apart, so their latest announcements may all differ.
 */
const KEPT_CHECKPOINTS = 4

/** The latest snapshot that a correct node has announced. */
export type Offered = SnapshotMetadata | undefined

/** @inline */
export type Volatile = {
  /** The latest snapshot that a correct node has announced. */
  offered: Offered
  /**
   * The newest checkpoint that became stable before this node reached it. By the time that a
   * lagging node reaches an earlier one, its peers have replaced their announcements of it.
   */
  stableAhead: number
}

export type Announcement = Parameters<CheckpointContext["forward"]["checkpoint"]>[0]

/** The parts of a handler's context that this module uses. */
export interface Context<Lane extends string> extends CheckpointContext {
  readonly self: NodeId
  readonly system: QuorumSystem
  readonly state: ReadOnly<{ compacted: number } & Volatile>
  readonly lanes: { readonly [name in Lane]: LaneProgress }
  readonly persist: { readonly compacted: (index: number) => Directive }
  readonly update: { readonly [Field in keyof Volatile]: (value: Volatile[Field]) => Directive }
  readonly fetch: (offered: SnapshotMetadata & { from: Array<NodeId> }) => Directive
  readonly setLowWatermark: (lane: Lane, index: number) => Directive
  readonly setTimer: (timer: "catchUp", ms: number, lag: Lag) => Directive
}
interface Votes {
  readonly value: Announcement
}

/**
 * The declarations and handlers that {@link makeCheckpoints} returns.
 *
 * @typeParam Lane the name of the state machine's lane
 */
export interface Checkpoints<Lane extends string> {
  /** Returns the fields to include in the protocol's `volatile` state. */
  readonly volatile: () => Volatile
  /** The hooks to spread into the protocol's declarations. */
  readonly hooks: {
    /** Announces this node's snapshot, and discards what it covers if it is already stable. */
    readonly onSnapshotTaken: (context: Context<Lane> & SnapshotMetadata) => Step
    /** Discards the indexes that a fetched snapshot covers, and announces that snapshot. */
    readonly onSnapshotInstalled: (context: Context<Lane> & { readonly index: number }) => Step
  }
  /** The timer `catchUp`, which fetches a snapshot unless the node is closing in. */
  readonly catchUp: (context: Context<Lane>, before: Lag) => Step
  /** The declaration of the lane `checkpoints`. */
  readonly lane: { readonly rounds: "latest"; readonly window: number }
  /** Returns the handler of the phase `Checkpoint`, given the indexes between two snapshots. */
  readonly phase: (interval: number) => {
    /** The phase's lane. */
    readonly lane: "checkpoints"
    /** Returns the index that the announcement takes from an earlier one. */
    readonly index: (announcement: Announcement) => number
    /** Returns the index of the announced snapshot. */
    readonly round: (announcement: Announcement) => number
    /** The quorum functions. */
    readonly agreed: {
      /** Notes a snapshot that a correct node holds. */
      readonly oneCorrect: (context: Context<Lane> & { readonly votes: Votes }) => Step
      /** Discards the indexes that a stable checkpoint covers. */
      readonly quorum: (context: Context<Lane> & { readonly round: number }) => Step
    }
  }
}

/**
 * Returns the handlers with which a protocol discards old indexes once a quorum has a snapshot, and
 * with which a lagging node fetches that snapshot. The protocol passes `snapshot: true` to `apply`
 * at the same indexes on every node, and declares:
 * - the members of the result
 * - a phase `Checkpoint`, whose message has the fields `slot`, `digest` and `length`
 * - the lane `checkpoints`, which is the result's `lane`
 * - a state field `compacted`. A record case of that name can discard what the index covers.
 *
 * @param lane the state machine's lane, which must set `manualWatermark`
 * @source Castro and Liskov, Practical Byzantine Fault Tolerance, OSDI 1999, section 4.3
 */
export const makeCheckpoints = <Lane extends string>(lane: Lane): Checkpoints<Lane> => {
  /** Discards the indexes up to `index`. The node must keep everything above the low watermark. */
  const compact = ({ persist, setLowWatermark }: Context<Lane>, index: number) => [
    persist.compacted(index),
    setLowWatermark(lane, index + 1)
  ]
  return {
    volatile: () => ({ offered: undefined, stableAhead: 0 }),
    hooks: {
      onSnapshotTaken: (context) => {
        const { index, digest, length, state, forward } = context
        const isStable = index <= state.stableAhead && index > state.compacted
        return [
          forward.checkpoint({ slot: index, digest, length }),
          isStable ? compact(context, index) : []
        ]
      },
      onSnapshotInstalled: (context) => [
        compact(context, context.index),
        announceCheckpoint(context)
      ]
    },
    catchUp: ({ state: { offered }, self, system, lanes, fetch, setTimer }, before) => {
      if (offered === undefined || offered.index <= lanes[lane].applied) return []
      const lag = assessLag(lanes[lane], offered, before)
      const again = setTimer("catchUp", CATCH_UP_MS + lag.waitMs, lag)
      // The first nodes to announce the snapshot may have replaced it since.
      const from = system.members.filter((node) => node !== self)
      return lag.isClosingIn ? again : [again, fetch({ ...offered, from })]
    },
    lane: { rounds: "latest", window: KEPT_CHECKPOINTS },
    phase: (interval) => ({
      lane: "checkpoints",
      index: ({ slot }) => 1 + (Math.floor(slot / interval) % KEPT_CHECKPOINTS),
      round: ({ slot }) => slot,
      agreed: {
        oneCorrect: (context) => {
          const { votes, state, lanes, update, setTimer } = context
          const { slot: index } = votes.value
          const { applied } = lanes[lane]
          const known = state.offered?.index ?? 0
          if (index <= Math.max(applied, known)) return []
          const offered = update.offered({ ...votes.value, index })
          if (known > applied) return offered
          const lag = assessLag(lanes[lane], { ...votes.value, index })
          return [offered, setTimer("catchUp", CATCH_UP_MS + lag.waitMs, lag)]
        },
        quorum: (context) => {
          const { round: index, state, lanes, update } = context
          if (index > lanes[lane].applied)
            return update.stableAhead(Math.max(index, state.stableAhead))
          return index > state.compacted ? compact(context, index) : []
        }
      }
    })
  }
}
