/**
 * Checkpoints for a protocol that orders the instances of a `perMember` lane.
 *
 * A snapshot covers only the state machine's lane. How far each member's sequence has been consumed
 * is a function of the decided indexes too, so the announcement of a snapshot carries it, and the
 * quorum that confirms the snapshot confirms both.
 */
import type { NodeId } from "../base/NodeId.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { ApplyOptions, Directive, Step } from "../server/engine/types/directive.ts"
import type { SnapshotMetadata } from "../server/engine/types/snapshot.ts"
import {
  type Announcement,
  type assessLag,
  type Context as BaseContext,
  type Checkpoints,
  isCheckpoint,
  makeCheckpoints,
  type Volatile
} from "./checkpoints.ts"

/** An index, and by rank the first index of each member's sequence that is unconsumed after it. */
type Position = { readonly index: number; readonly watermarks: ReadonlyArray<number> }

type BasePhase<Lane extends string> = ReturnType<Checkpoints<Lane>["phase"]>

type Stable = {
  readonly round: number
  readonly votes: { readonly value: Pick<Position, "watermarks"> }
}

/** `positions` holds the checkpoints since the stable one, and the last decided index. */
type Context<Lane extends string, Members extends string> = BaseContext<Lane> & {
  readonly state: {
    readonly positions: ReadonlyArray<Position>
    readonly fetched: Position | undefined
  }
  readonly lanes: {
    readonly [name in Lane]: { readonly fetching: number }
  }
  readonly persist: { readonly positions: (positions: ReadonlyArray<Position>) => Directive }
  readonly update: { readonly fetched: (fetched: Position) => Directive }
  readonly forward: {
    readonly checkpoint: (it: Announcement & { watermarks: Array<number> }) => Directive
  }
  readonly setLowWatermark: (lane: Members, index: number, owner: NodeId) => Directive
}

/**
 * The declarations and handlers that {@link makeMemberCheckpoints} returns.
 *
 * @typeParam Lane the name of the state machine's lane
 * @typeParam Members the name of the `perMember` lane
 */
export interface MemberCheckpoints<Lane extends string, Members extends string> {
  /** Returns the fields to include in the protocol's durable `state`. */
  readonly state: (node: { readonly system: QuorumSystem }) => {
    compacted: number
    positions: ReadonlyArray<Position>
  }
  /** Returns the fields to include in the protocol's `volatile` state. */
  readonly volatile: () => Volatile & { fetched: Position | undefined }
  /** Returns the next index to decide, and the first unconsumed index of each sequence, by rank. */
  readonly getNext: (context: Context<Lane, Members>) => Position
  /** Applies the commands at the next index, and consumes each sequence below its watermark. */
  readonly decide: <Commands>(
    context: Context<Lane, Members> & {
      readonly apply: (it: Commands, at: ApplyOptions & { index: number }) => Directive
    },
    decided: Position,
    commands: Commands
  ) => Step
  /** The hooks to spread into the protocol's declarations. */
  readonly hooks: {
    /** After a membership change, announces the final state of the previous members. */
    readonly onStart: (context: Context<Lane, Members>) => Step
    /** Announces this node's snapshot. */
    readonly onSnapshotTaken: (context: Context<Lane, Members> & SnapshotMetadata) => Step
    /** Discards the instances that a fetched snapshot covers, and announces that snapshot. */
    readonly onSnapshotInstalled: (
      context: Context<Lane, Members> & { readonly index: number }
    ) => Step
  }
  /** The timer `catchUp`, which fetches a snapshot unless the node is closing in. */
  readonly catchUp: (context: Context<Lane, Members>, before: ReturnType<typeof assessLag>) => Step
  /** The declaration of the lane `checkpoints`. */
  readonly lane: Checkpoints<Lane>["lane"]
  /**
   * Returns the handler of the phase `Checkpoint`, given half the window of the state machine's
   * lane.
   */
  readonly phase: (interval: number) => Omit<BasePhase<Lane>, "agreed"> & {
    /** The quorum functions. */
    readonly agreed: Pick<BasePhase<Lane>["agreed"], "oneCorrect"> & {
      /** Discards the instances that a stable checkpoint covers. */
      readonly quorum: (context: Context<Lane, Members> & Stable) => Step
    }
  }
}

/**
 * Like {@link makeCheckpoints}, for a protocol whose decisions consume the instances of a
 * `perMember` lane. A stable checkpoint also discards the consumed instances, and a node that
 * installs a snapshot resumes each sequence where the snapshot left it. The protocol decides its
 * indexes in order with `decide`, and declares:
 * - the result's `state`, `volatile` fields, `hooks` and timer `catchUp`
 * - a phase `Checkpoint`, whose message has the fields `slot`, `digest`, `length` and the list of
 *   numbers `watermarks`, and whose handler is the result's `phase`
 * - the lane `checkpoints`, which is the result's `lane`
 *
 * After a membership change, every sequence restarts at 1.
 *
 * @param lane the state machine's lane, which must set `manualWatermark`
 * @param members the `perMember` lane, which must set `manualWatermark`. Its window must hold all
 * that the decisions between two checkpoints can consume from one sequence.
 */
export const makeMemberCheckpoints = <Lane extends string, Members extends string>(
  lane: Lane,
  members: Members
): MemberCheckpoints<Lane, Members> => {
  type Own = Context<Lane, Members>
  const base = makeCheckpoints(lane)

  const announcing = <C extends Own>(context: C, { watermarks }: Position): C => {
    const checkpoint = (it: Announcement) =>
      context.forward.checkpoint({ ...it, watermarks: [...watermarks] })
    return { ...context, forward: { checkpoint } }
  }
  const compact = ({ state, system, persist, setLowWatermark }: Own, stable: Position): Step => [
    persist.positions([stable, ...state.positions.filter(({ index }) => index > stable.index)]),
    stable.watermarks.map((index, rank) => setLowWatermark(members, index, system.member(rank)))
  ]
  const resume = (context: Own, position: Position): Step => [
    base.hooks.onSnapshotInstalled({ ...announcing(context, position), index: position.index }),
    compact(context, position)
  ]

  return {
    state: ({ system }) => ({
      compacted: 0,
      positions: [{ index: 0, watermarks: system.members.map(() => 1) }]
    }),
    volatile: () => ({ ...base.volatile(), fetched: undefined }),
    getNext: ({ state, lanes }) => {
      const { index, watermarks } = state.positions.at(-1)!
      return { index: Math.max(index, lanes[lane].applied) + 1, watermarks }
    },
    decide: ({ state, lanes, persist, apply }, decided, commands) => {
      const unstable = state.positions.filter(({ index }) => isCheckpoint(index, lanes[lane]))
      const { index } = decided
      return [
        persist.positions([...unstable, decided]),
        apply(commands, { index, snapshot: isCheckpoint(index, lanes[lane]) })
      ]
    },
    hooks: {
      onStart: (context) => {
        const { applied } = context.lanes[lane]
        const last = context.state.positions.at(-1)!
        return last.index < applied ? resume(context, { ...last, index: applied }) : []
      },
      onSnapshotTaken: (context) => {
        const { index, state } = context
        const position = state.positions.find((it) => it.index === index)
        // The position is gone if a later checkpoint became stable during the snapshot's encoding.
        if (position === undefined) return []
        const isStable = index <= state.stableAhead && index > state.compacted
        const announced = base.hooks.onSnapshotTaken(announcing(context, position))
        return [announced, isStable ? compact(context, position) : []]
      },
      onSnapshotInstalled: (context) => {
        const { index, state } = context
        // A snapshot that this node has not fetched is the final state of the previous members.
        const { watermarks } = state.fetched?.index === index ? state.fetched : state.positions[0]!
        return resume(context, { index, watermarks })
      }
    },
    catchUp: (context, before) => {
      // A later announcement can replace `offered` before the transfer ends.
      const offered = context.state.offered as Position | undefined
      const isIdle = offered !== undefined && context.lanes[lane].fetching === 0
      return [isIdle ? context.update.fetched(offered) : [], base.catchUp(context, before)]
    },
    lane: base.lane,
    phase: (interval) => {
      const { agreed, ...position } = base.phase(interval)
      const quorum = (context: Own & Stable): Step => {
        const { round: index, votes, state, lanes } = context
        const isNew = index > state.compacted && index <= lanes[lane].applied
        const { watermarks } = votes.value
        return [agreed.quorum(context), isNew ? compact(context, { index, watermarks }) : []]
      }
      return { ...position, agreed: { ...agreed, quorum } }
    }
  }
}
