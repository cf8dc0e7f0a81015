/**
 * Checkpoints, garbage collection and state transfer for a Byzantine protocol with a state machine.
 *
 * The protocol passes `snapshot: true` to `apply` at the same indexes on every node, and declares:
 *
 * - the lane `checkpoints: { rounds: "latest" }` and the volatile field `offered`
 * - a phase `Checkpoint`, whose message has the fields `slot`, `digest` and `length`
 * - a record and a state field `compacted`, whose reducer discards everything up to that index
 */
import type { Directive, ReadOnly, Service } from "quorate"
import { Batches } from "quorate/consensus"

/** A node that is behind a checkpoint fetches the snapshot after this long without progress. */
const CATCH_UP_MS = 250

/** The latest snapshot that a correct node has announced, and the nodes that hold it. */
export type Offered = (Service.SnapshotMetadata & { from: Array<number> }) | undefined

type Announcer = Parameters<typeof Batches.announceCheckpoint>[0]
type Announcement = Parameters<Announcer["forward"]["checkpoint"]>[0]

/** The parts of a handler's context that this module uses. */
interface Context<Lane extends string> extends Announcer {
  readonly state: ReadOnly<{ compacted: number; offered: Offered }>
  readonly lanes: { readonly [name in Lane]: { readonly applied: number } }
  readonly persist: { readonly compacted: (index: number) => Directive }
  readonly update: { readonly offered: (offered: Offered) => Directive }
  readonly fetch: (offered: ReadOnly<NonNullable<Offered>>) => Directive
  readonly setLowWatermark: (lane: Lane, index: number) => Directive
  readonly setTimer: (timer: "catchUp", ms: number, applied: number) => Directive
  readonly wait: Directive
}
interface Votes {
  readonly value: Announcement
  readonly matching: ReadonlyArray<{ readonly from: number }>
}

/**
 * Returns the snapshot hooks, the `catchUp` timer and the `checkpoint` phase.
 * @param lane the state machine's lane, which must set `manualWatermark`
 */
export const makeCheckpoints = <Lane extends string>(lane: Lane) => {
  /** Discards the indexes up to `index`. The node must keep everything above the low watermark. */
  const compact = ({ persist, setLowWatermark }: Context<Lane>, index: number) => [
    persist.compacted(index),
    setLowWatermark(lane, index + 1)
  ]
  return {
    hooks: {
      onSnapshotTaken: ({ index, digest, length, forward }: Announcer & Service.SnapshotMetadata) =>
        forward.checkpoint({ slot: index, digest, length }),
      onSnapshotInstalled: (context: Context<Lane> & { readonly index: number }) => [
        ...compact(context, context.index),
        ...Batches.announceCheckpoint(context)
      ]
    },
    catchUp: ({ state: { offered }, lanes, fetch, setTimer }: Context<Lane>, before: number) => {
      const { applied } = lanes[lane]
      if (offered === undefined || offered.index <= applied) return []
      const again = setTimer("catchUp", CATCH_UP_MS, applied)
      return applied === before ? [again, fetch(offered)] : again
    },
    phase: {
      lane: "checkpoints" as const,
      index: () => 1,
      round: ({ slot }: Announcement) => slot,
      agreed: {
        oneCorrect: (context: Context<Lane> & { readonly votes: Votes }) => {
          const { votes, state, lanes, update, setTimer } = context
          const { slot: index, digest, length } = votes.value
          const { applied } = lanes[lane]
          const known = state.offered?.index ?? 0
          if (index <= Math.max(applied, known)) return []
          const from = votes.matching.map((vote) => vote.from)
          const offered = update.offered({ index, digest, length, from })
          return known > applied ? offered : [offered, setTimer("catchUp", CATCH_UP_MS, applied)]
        },
        quorum: (context: Context<Lane> & { readonly round: number }) => {
          const { round: index, state, lanes, wait } = context
          if (index > lanes[lane].applied) return wait
          return index > state.compacted ? compact(context, index) : []
        }
      }
    }
  }
}
