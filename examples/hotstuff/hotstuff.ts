/**
 * Chained HotStuff, a Byzantine fault-tolerant consensus protocol with a single kind of vote.
 *
 * Each block carries a quorum certificate (QC) for its parent. Certifying a block locks its parent,
 * and commits its grandparent if all three blocks belong to the same view. The pacemaker keeps a
 * leader for as long as it serves calls. Comments such as `onBeat` name the paper's procedures.
 *
 * @source Yin, Malkhi, Reiter, Gueta and Abraham, HotStuff, PODC 2019, algorithms 4 and 5
 */
import { create } from "@bufbuild/protobuf"
import { Proof, type QuorumSystem, type Service } from "quorate"
import { Batches } from "quorate/consensus"
import {
  type Block,
  type BlockRef,
  BlockRefSchema,
  BlockSchema,
  type Chain,
  ChainSchema,
  CommandSchema,
  HotStuff,
  RecordSchema,
  type StoredBlock
} from "./gen/hotstuff/v1/hotstuff_quorate.ts"

/** The number of open heights, unless none commits. Nodes take a checkpoint every half window. */
const WINDOW = 64

interface State {
  view: number
  /** `voted`, `locked` and `high` correspond to the paper's `vheight`, `b_lock` and `qc_high`. */
  voted: BlockRef
  locked: BlockRef
  high: { chain: Chain; certificate: Proof.Verified<Proof.Certificate> | undefined }
  /** The view of the last committed block. */
  committedView: number
  /** The number of this node's last `relay` message. */
  relayed: number
  /** The blocks by ID. A block is stored only after its ancestors, down to the low watermark. */
  readonly blocks: Map<string, StoredBlock>
}
interface Volatile {
  /** The highest view that this node has requested. */
  requestedView: number
  /** The position of this node's last proposal, and the last proposed call and its height. */
  proposed: { height: number; view: number; call: Service.CallCursor; callHeight: number }
  /** The highest view in which a proposal from this node has committed a block of that view. */
  settledView: number
}
interface Declared {
  readonly state: State
  readonly volatile: Volatile
  readonly record: typeof RecordSchema
  readonly lanes: "blocks" | "views" | "relays"
  readonly timers: "tick"
  readonly command: typeof CommandSchema
  readonly query: never
}
type Context<Part extends keyof Hook> = Pick<Hook, Part>
type Hook = Parameters<Service.HookOf<HotStuff, Declared>>[0]

/** The parent of the first block. It needs no QC. */
const GENESIS = create(BlockRefSchema)

const toKey = ({ id }: Pick<BlockRef, "id">) => Buffer.from(id).toString("hex")
const toBlockRef = (block: Block) => {
  const id = Batches.pack(BlockSchema, block).digest
  return create(BlockRefSchema, { height: block.height, view: block.view, id })
}
const toStored = (block: Block) => ({ height: block.height, ...Batches.pack(BlockSchema, block) })
const getLeader = (view: number, system: QuorumSystem) => system.member(view % system.size)

type Position = Pick<BlockRef, "height" | "view">
/** Orders blocks by view and then by height. A node votes at most once at each position. */
const isAbove = (position: Position, other: Position) =>
  position.view > other.view || (position.view === other.view && position.height > other.height)

const getTip = ({ blocks: [top = GENESIS] }: Chain) => top
/** Returns the chain that a QC certifies, or `undefined` if it is invalid. No QC means genesis. */
const getCertified = (
  certificate: Proof.Verified<Proof.Certificate> | undefined,
  system: QuorumSystem
) =>
  certificate === undefined
    ? create(ChainSchema)
    : Proof.agreed(HotStuff, "vote", certificate, system, system.quorum)?.message
/** Returns the chain that a valid block extends. */
const getAncestors = ({ justify }: Proof.Verified<Block>) =>
  justify === undefined ? create(ChainSchema) : Proof.read(HotStuff, "vote", justify)!.message

/** The paper's `updateQCHigh`: keeps the QC if it certifies a higher block than `qc_high`. */
const updateHighQc = (
  { state, persist }: Context<"state" | "persist">,
  chain: Chain,
  certificate: Proof.Verified<Proof.Certificate> | undefined
) =>
  isAbove(getTip(chain), getTip(state.high.chain)) ? [persist.high({ chain, certificate })] : []

type Committer = Context<"state" | "lanes" | "apply">

/** The paper's `onCommit`: decides a block and its ancestors that have not been applied. */
const commit = ({ state, lanes, apply }: Committer, top: BlockRef) => {
  const decisions = []
  for (let ref = top; ref.height > lanes.blocks.applied;) {
    const { bytes } = state.blocks.get(toKey(ref))!
    const block = Proof.assumeVerified(Batches.unpack(BlockSchema, bytes))
    const checkpoint = ref.height % Math.ceil(lanes.blocks.window / 2) === 0
    decisions.push(apply(toCommands(block), { index: ref.height, checkpoint }))
    ref = getTip(getAncestors(block))
  }
  return decisions
}

/** The paper's `update`: given a QC for b'', locks b', and commits b if all three share a view. */
const update = (
  { persist, setTimer, ...context }: Committer & Context<"persist" | "setTimer">,
  { blocks: [top, parent, block] }: Chain,
  timeoutMs: number
) => {
  const { locked, committedView, view } = context.state
  const locks = parent && isAbove(parent, locked) ? [persist.locked(parent)] : []
  if (block === undefined || block.view !== top!.view) return locks
  const decisions = [...locks, ...commit(context, block)]
  if (block.view <= committedView) return decisions
  // Only a commit resets the backoff: a view may be long enough for one QC, but not for three.
  const restart = block.view >= view ? [setTimer("tick", timeoutMs, NO_PROGRESS)] : []
  return [...decisions, persist.committedView(block.view), ...restart]
}

/** The paper's `onNextSyncView`: requests a view and sends `qc_high` with the request. */
const requestView = (
  { state, update, forward }: Context<"state" | "update" | "forward">,
  view: number
) => [update.requestedView(view), forward.newView({ view, justify: state.high.certificate })]

/** A client could otherwise depose a correct leader, by sending a call only to the other nodes. */
const relay = (
  { state, self, system, calls, bodyBytesMax, persist, forward }: RelayContext,
  countMax: number
) => {
  const [number, to] = [state.relayed + 1, getLeader(state.view, system)]
  const { oldest } = calls
  if (to === self || oldest === undefined) return []
  // The timer watches the oldest call, so that call must not be left out.
  const pending = [oldest, ...calls.after(oldest.cursor)]
  const { requests } = Batches.takeBatch(pending, { bytes: bodyBytesMax / 2, countMax })
  return [persist.relayed(number), forward.relay({ number, requests }, { to })]
}
type RelayContext = Context<
  "state" | "self" | "system" | "calls" | "bodyBytesMax" | "persist" | "forward"
>

/** Doubles the timeout for each view since the last committed block, up to 64 times the base. */
const viewTimeoutMs = (
  view: number,
  { committedView }: Pick<State, "committedView">,
  baseMs: number
) => baseMs * 2 ** Math.max(0, Math.min(6, view - committedView))
/** The progress that a node observed on its previous tick. */
interface Progress {
  /** The number of the oldest pending call, or 0 if there was none. */
  readonly call: number
  /** The total number of calls that had ended. */
  readonly ended: number
  /** If `ended` reaches this value while `call` is still pending, the leader is starving it. */
  readonly due: number
}
const NO_PROGRESS: Progress = { call: 0, ended: 0, due: 0 }

const toCommands = ({ requests }: Proof.Verified<Block>) =>
  requests.flatMap((signed) => {
    const request = Proof.readRequest(HotStuff, "submit", signed)
    return request === undefined ? [] : [{ command: signed.body, call: request.call }]
  })

const blocks = {
  lane: "blocks",
  index: (m: Position) => m.height,
  round: (m: Position) => m.view
} as const

/**
 * @param options `batchMax` is the maximum number of commands in a block. `timeoutMs` is the base
 * interval at which a node checks that the leader is serving its calls. All nodes need the same.
 */
export const hotStuff = ({ batchMax = 256, timeoutMs = 1_000 } = {}) =>
  HotStuff.protocol(
    {
      requires: { faults: "byzantine", listedClients: true },
      state: (): State => ({
        view: 0,
        voted: GENESIS,
        locked: GENESIS,
        high: { chain: create(ChainSchema), certificate: undefined },
        committedView: 0,
        relayed: 0,
        blocks: new Map()
      }),
      volatile: (): Volatile => ({
        requestedView: 0,
        proposed: { height: 0, view: 0, call: 0, callHeight: 0 },
        settledView: 0
      }),
      record: RecordSchema,
      evolve: {
        block: ({ blocks }, block) => void blocks.set(toKey({ id: block.digest }), block),
        pruned: ({ blocks }, last) => {
          for (const [key, { height }] of blocks) if (height <= last) blocks.delete(key)
        }
      },
      lookup: ({ state, index, name }) => {
        const block = state.blocks.get(toKey({ id: name }))
        return block?.height === index ? { content: block.bytes } : undefined
      },
      lanes: {
        blocks: { window: WINDOW, rounds: "latest", grows: "window" },
        views: { rounds: "latest" },
        relays: { rounds: "latest" }
      },
      stateMachine: {
        command: CommandSchema,
        initial: () => ({ sum: 0 }),
        apply: (state, { amount }) => ({ sum: (state.sum = (state.sum + amount) | 0) })
      },
      leader: ({ state, system }) => getLeader(state.view, system),
      onStart: ({ state, setTimer }) =>
        setTimer("tick", viewTimeoutMs(state.view, state, timeoutMs), NO_PROGRESS),
      timers: {
        // The pacemaker, whose policy the paper leaves open. A node requests a view change if its
        // oldest call is still pending and the leader has either served no calls or served many
        // later ones. A leader that is merely busy serves calls in order, and is not replaced.
        tick: ({ lanes, calls, setTimer, ...context }, before: Progress) => {
          const { view, requestedView } = context.state
          const { oldest, endedCount, count } = calls
          const call = oldest?.number ?? 0
          const isStillPending = call > 0 && call === before.call
          const due = isStillPending ? before.due : endedCount + 2 * count
          const nextTick = setTimer("tick", viewTimeoutMs(view, context.state, timeoutMs), {
            call,
            ended: endedCount,
            due
          })
          if (lanes.blocks.stable > lanes.blocks.applied) return nextTick
          const isStarved = isStillPending && (endedCount === before.ended || endedCount >= due)
          return isStarved && requestedView <= view
            ? [nextTick, ...requestView(context, view + 1)]
            : [nextTick, ...relay({ ...context, calls }, batchMax)]
        }
      },
      // onBeat: propose once the previous block has a QC. Empty blocks commit the blocks below
      // them.
      onTurnEnd: ({ state, self, system, lanes, calls, bodyBytesMax, update, forward }) => {
        const { view, high, proposed, settledView } = state
        const parent = getTip(high.chain)
        const height = parent.height + 1
        if (getLeader(view, system) !== self || parent.view > view) return []
        // A faulty leader may have committed a call on only some nodes. Its successor therefore
        // commits a block even if it has no pending calls, which commits all earlier blocks too.
        if (calls.count === 0 && settledView === view) return []
        if (!isAbove({ view, height }, proposed) || height > lanes.blocks.last) return []
        // A call that outlives its block's height is proposed again. A late QC has abandoned that
        // block, or the engine has dropped it in favor of the block from before a restart.
        const isInFlight = view === proposed.view && proposed.callHeight > lanes.blocks.applied
        const before = isInFlight ? proposed.call : 0
        const room = { bytes: bodyBytesMax / 2, countMax: batchMax }
        const { requests, taken } = Batches.takeBatch(calls.after(before), room)
        const callHeight = requests.length > 0 ? height : proposed.callHeight
        return [
          update.proposed({ height, view, call: taken.at(-1)?.cursor ?? before, callHeight }),
          high.chain.blocks[2]?.view === view ? update.settledView(view) : [],
          forward.propose({ height, view, justify: high.certificate, requests })
        ]
      },
      // Keeps the blocks since the previous checkpoint, which a slightly lagging node may fetch.
      onCheckpoint: ({ index, lanes, persist }) =>
        persist.pruned(Math.max(0, index - Math.ceil(lanes.blocks.window / 2)))
    },
    {
      submit: ({ proof, bodyBytesMax, fail, wait }) =>
        proof.body.length <= bodyBytesMax / 2
          ? wait
          : fail("invalid_argument", `command is too large (limit: ${bodyBytesMax / 2} bytes)`),
      propose: {
        ...blocks,
        isValid: ({ message: { height, view, justify, requests }, author, system }) => {
          if (requests.length > batchMax) return false
          const chain = getCertified(justify, system)
          const parent = chain && getTip(chain)
          const extendsParent = parent?.height === height - 1 && parent.view <= view
          return extendsParent && author === getLeader(view, system)
        },
        // A faulty leader may send a block to only a quorum. The other nodes then fetch it.
        parents: (block) => {
          const { height, id } = getTip(getAncestors(block))
          return height === 0 ? [] : [{ index: height, digest: id }]
        },
        digest: (block) => toBlockRef(block).id,
        fetched: ({ message, persist }) => persist.block(toStored(message)),
        // onReceiveProposal
        each: ({ message, author, wait, ...context }) => {
          const { state, persist, forward } = context
          const { view, justify } = message
          if (view > state.view) return wait
          const chain = getAncestors(message)
          const ref = toBlockRef(message)
          const learned = [
            persist.block(toStored(message)),
            updateHighQc(context, chain, justify),
            update(context, chain, timeoutMs)
          ]
          const isSafe = isAbove(message, state.voted) && !isAbove(state.locked, getTip(chain))
          return view === state.view && isSafe
            ? [
                ...learned,
                persist.voted(ref),
                forward.vote({ blocks: [ref, ...chain.blocks.slice(0, 2)] }, { to: author })
              ]
            : learned
        }
      },
      vote: {
        lane: "blocks",
        index: (m) => getTip(m).height,
        round: (m) => getTip(m).view,
        // onReceiveVote
        agreed: ({ votes, ...context }) => updateHighQc(context, votes.value, votes.certificate)
      },
      relay: {
        lane: "relays",
        index: () => 1,
        round: (m) => m.number,
        isValid: ({ message }) => message.requests.length <= batchMax,
        each: ({ message, admit }) => message.requests.map(admit)
      },
      newView: {
        lane: "views",
        index: () => 1,
        round: (m) => m.view,
        each: [
          // onReceiveNewView
          ({ message: { justify }, system, ...context }) => {
            const chain = getCertified(justify, system)
            return chain === undefined ? [] : updateHighQc(context, chain, justify)
          },
          // Join a view change that a correct node has requested, so that all correct nodes enter a
          // view if any of them does.
          ({ votes, system, ...context }) => {
            const asked = votes.highestRound(system.oneCorrect)
            return asked > context.state.requestedView ? requestView(context, asked) : []
          },
          ({ votes, system, state, persist, setTimer }) => {
            const view = votes.highestRound(system.quorum)
            return view > state.view
              ? [
                  persist.view(view),
                  setTimer("tick", viewTimeoutMs(view, state, timeoutMs), NO_PROGRESS)
                ]
              : []
          }
        ]
      }
    }
  )

export const HotStuffNode = hotStuff()
