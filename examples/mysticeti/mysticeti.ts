/**
 * Mysticeti-C, a Byzantine fault-tolerant consensus protocol on an uncertified DAG.
 *
 * Every node broadcasts one block per round, which carries requests and references earlier blocks.
 * There are no votes: each node derives the same total order from its own copy of the DAG (dag.ts).
 * The engine fetches missing parents. Two additions to the paper bound a node's memory: claims
 * limit conflicting blocks (forks.ts), and checkpoints let nodes discard old rounds. A lagging node
 * catches up by state transfer.
 *
 * @source Babel et al., Mysticeti: Reaching the Latency Limits with Uncertified DAGs, NDSS 2025
 */
import { create } from "@bufbuild/protobuf"
import {
  type Directive,
  Proof,
  type QuorumSystem,
  type ReadOnly,
  type Service,
  type StateMachine
} from "quorate"
import { Batches, type Replication } from "quorate/consensus"
import type { CommandSchema } from "quorate/gen/quorate/v1/application_pb.js"
import {
  type Decision,
  decide,
  findPatterns,
  getAgreed,
  getAgreedTimeMs,
  getBlocks,
  getFaultyRoundsMax,
  getLeader,
  isQuorum,
  linearize,
  selectParents,
  toBlockRef,
  toEdge,
  toId,
  type Vertex
} from "./dag.ts"
import { type Disputes, isFirst, listFirstBlocks, openDispute } from "./forks.ts"
import {
  type Block,
  type Claim,
  Mysticeti,
  type Position,
  PositionSchema,
  RecordSchema,
  type Snapshot
} from "./gen/mysticeti/v1/mysticeti_quorate.ts"
import { type Schedule, selectRequests, splitRequests } from "./requests.ts"

/** The settings of {@link mysticeti}. All nodes must use the same `depth` and `interval`. */
export interface Options {
  /**
   * The number of rounds of history that a committed leader orders, at least 2. Nodes add the
   * longest run of rounds that faulty nodes can lead.
   */
  readonly depth: number
  /** The number of rounds between checkpoints. `depth + interval` must stay well below 512. */
  readonly interval: number
  /** How long a node waits for a leader's block or for its supporters, in milliseconds. */
  readonly timeoutMs: number
}
const DEFAULTS: Options = { depth: 16, interval: 8, timeoutMs: 500 }

/** The number of rounds that a node stores, unless they pass without a checkpoint. */
const WINDOW = 512
const MEMBERS_MAX = 128
/** A node that has produced no block for this many rounds owns no requests. */
const ACTIVE_ROUNDS = 4
/** A leader postpones its requests if their commit would get a timestamp older than this. */
const STALE_MS = 1000

interface State {
  /**
   * The number of rounds of history that a committed leader orders. It spans the longest run of
   * faulty leaders, because the blocks of those rounds must wait for the next correct leader.
   */
  readonly depth: number
  readonly dag: Map<number, Map<string, Vertex>>
  readonly disputes: Disputes
  decided: Position
  /** The positions of this node's recent snapshots, by index. */
  readonly checkpoints: Map<number, Position>
}
interface Volatile {
  schedule: Schedule
  /** The round for which the leader timer was last set, and the round for which it last expired. */
  awaited: number
  expired: number
  /** The latest snapshot that a correct node has announced, and the nodes that hold it. */
  offered: { snapshot: Snapshot; from: Array<number> } | undefined
  /** The position of the latest stable checkpoint that a peer has relayed. */
  stable: Position | undefined
  /** The position of the snapshot that this node is fetching. */
  fetching: Position | undefined
}
interface Declared {
  readonly state: State
  readonly volatile: Volatile
  readonly record: typeof RecordSchema
  readonly lanes: "log" | "dag" | "checkpoints"
  readonly timers: "leader" | "catchUp"
  readonly command: typeof CommandSchema
  readonly query: Replication.Query
}
type Hook = Parameters<Service.HookOf<Mysticeti, Declared>>[0]
interface Received extends Pick<Hook, "state" | "system" | "persist"> {
  readonly message: Block
  readonly proof: Proof.Verified<Proof.SignedMessage>
}

const readBlock = (proof: Proof.Verified<Proof.SignedMessage>) =>
  Proof.read(Mysticeti, "propose", proof)!.message

/** Decodes ordered requests, and drops the invalid ones that Byzantine authors have included. */
const toCommands = (
  application: StateMachine.StateMachine,
  requests: ReadonlyArray<Proof.Verified<Proof.SignedRequest>>,
  timeMs: number
) =>
  Batches.toCommands({ requests, timeMs }, (signed) =>
    Proof.readRequest(Mysticeti, "submit", signed)
  ).filter(({ command }) => application.validate(command) === undefined)

/** Orders the round after `before`. Returns the new position, and one batch for each log index. */
const advance = (context: Hook, before: Position, leader: Decision) => {
  const { state, system, bodyBytesMax } = context
  const next = { ...before, round: before.round + 1, index: before.index + 1 }
  if (leader === "skip") return { position: next, batches: [[]] }
  const { blocks, ordered } = linearize(state.dag, leader, before.ordered, state.depth, system)
  const requests = blocks.flatMap((it) => (it.hasRequests ? readBlock(it.proof).requests : []))
  const batches = splitRequests(requests, bodyBytesMax)
  const timeMs = Math.max(before.timeMs, getAgreedTimeMs(state.dag, leader, system))
  const index = before.index + batches.length
  return { position: { ...next, index, committed: leader.round, timeMs, ordered }, batches }
}

/** Applies the rounds that have been decided since the last turn. */
const commit = (context: Hook, application: StateMachine.StateMachine, { interval }: Options) => {
  const { state, system, lanes, persist, apply } = context
  const directives: Array<Directive> = []
  let before: Position = state.decided
  for (const decision of decide(state.dag, before.round, system)) {
    const { position, batches } = advance(context, before, decision)
    const isCheckpoint = position.round % interval === 0
    for (const [offset, requests] of batches.entries()) {
      const index = before.index + 1 + offset
      // If the log's window is full, a later turn computes the same batches and applies the rest.
      if (index > lanes.log.last) return directives
      if (index < lanes.log.lowWatermark) continue
      const snapshot = isCheckpoint && index === position.index
      if (snapshot) directives.push(persist.checkpoint(position))
      directives.push(
        apply(toCommands(application, requests, position.timeMs), { index, snapshot })
      )
    }
    directives.push(persist.decided(position))
    before = position
  }
  return directives
}

/**
 * Returns true if this node should wait before it proposes in `round`, because it still expects the
 * previous leader's block, or more blocks that support the leader before that.
 */
const isEarly = ({ state: { dag }, system, isConnected }: Hook, round: number): boolean => {
  if (round === 1 || isQuorum(getBlocks(dag, round), system)) return false
  const below = getBlocks(dag, round - 1).filter(({ hasQuorum }) => hasQuorum)
  const isAwaited = (node: number) =>
    isConnected(node) && !below.some(({ author }) => author === node)
  return (
    isAwaited(getLeader(round - 1, system)) ||
    (getAgreed(below, "supports", system) === undefined && system.members.some(isAwaited))
  )
}

/** Proposes this node's next block, once a quorum has completed the previous round. */
const propose = (context: Hook, { timeoutMs }: Options) => {
  const { state, self, system, lanes, calls, clock, update, forward, setTimer } = context
  const { dag, decided, depth } = state
  // A node jumps over decided rounds only, because other rounds may still need its certificate.
  const round = Math.max(lanes.dag.next, decided.round + 1)
  const isIdle = calls.count === 0 && !getBlocks(dag, round).some(({ hasQuorum }) => hasQuorum)
  if (isIdle || round > lanes.dag.last) return []
  const below = getBlocks(dag, round - 1).filter(({ hasQuorum }) => hasQuorum)
  if (round > 1 && !isQuorum(below, system)) return []
  if (state.expired < round && isEarly(context, round)) {
    // The timeout doubles after every 16 rounds without a commit, up to 128 times its base.
    const backoff = 2 ** Math.min(7, Math.floor((round - decided.committed) / 16))
    return state.awaited === round
      ? []
      : [update.awaited(round), setTimer("leader", timeoutMs * backoff, round)]
  }
  const parents = selectParents(dag, round, depth, system)
  const timeMs = Math.max(0, Math.floor(clock.nowMs))
  const block = { round, parents: parents.map(toBlockRef), timeMs }
  // A commit takes its time from the leader's parents, which are old if the group has been idle.
  const isLeader = getLeader(round, system) === self
  if (isLeader && timeMs - getAgreedTimeMs(dag, { round, parents }, system) > STALE_MS)
    return [forward.propose(block)]
  const recent = parents.filter((parent) => parent.round >= round - ACTIVE_ROUNDS)
  const active = system.members.filter(
    (node) => node === self || round <= ACTIVE_ROUNDS || recent.some((it) => it.author === node)
  )
  const proposer = { self, active, depth, bytes: context.bodyBytesMax / 2 }
  const selected = selectRequests(calls.after(0), state.schedule, round, proposer)
  return [
    update.schedule(selected.schedule),
    forward.propose({ ...block, requests: selected.requests })
  ]
}

const getId = (proof: Proof.SignedMessage) => toId(Proof.digestOf(proof))

/**
 * Stores a block, even one without a quorum of parents, which this node never references. A node
 * that has discarded those parents cannot check them, so rejecting the block would make correct
 * nodes disagree on whether its descendants exist.
 */
const store = ({
  message: { round, parents },
  proof,
  state: { dag },
  system,
  persist
}: Received) => {
  const id = getId(proof)
  if (dag.get(round)?.has(id)) return []
  const patterns = findPatterns(dag, { round, parents: parents.map(toEdge) }, system)
  return persist.block({ id, proof, ...patterns })
}

/**
 * Returns true once this node will propose no more in the round. Its claim must list its own block,
 * and any other message in the round would advance `lanes.dag.next` past that block.
 */
const hasPassed = ({ state, lanes }: Pick<Hook, "state" | "lanes">, round: number): boolean =>
  round < lanes.dag.next || round <= state.decided.round

/** Makes this node's claims for the disputed rounds that it has passed. */
const claim = (context: Hook) => {
  const { state, self, system, persist, forward } = context
  return [...state.disputes].flatMap(([round, { isClaimed }]) => {
    if (isClaimed || !hasPassed(context, round)) return []
    const digests = listFirstBlocks(state.dag, round)
    return [persist.claimed(round), forward.echo({ round, claimer: system.rank(self), digests })]
  })
}

/** Each claim has its own reliable broadcast, in the instance of the disputed round. */
const claims = {
  lane: "dag",
  index: (m: Claim) => m.round,
  round: (m: Claim) => m.claimer,
  isValid: ({ message, system }: { message: Claim; system: QuorumSystem }) =>
    message.claimer < system.size && message.digests.length <= system.size
} as const

/** Discards the rounds that no leader after the checkpoint can order. */
const prune = (
  { persist, setLowWatermark }: Pick<Hook, "persist" | "setLowWatermark">,
  checkpoint: Position,
  depth: number
) => {
  const first = Math.max(1, checkpoint.round + 1 - depth)
  return [persist.pruned(first), setLowWatermark("dag", first)]
}

/** Continues the total order after a checkpoint that this node has not reached through the DAG. */
const skipTo = (
  context: Pick<Hook, "state" | "persist" | "setLowWatermark">,
  position: Position
) =>
  position.round > context.state.decided.round
    ? [context.persist.decided(position), ...prune(context, position, context.state.depth)]
    : []

type Lag = ReturnType<typeof Batches.assessLag>

/** Returns how far this node is behind a snapshot, and the timer that gives it time to close in. */
const assessLag = (
  { lanes, setTimer }: Pick<Hook, "lanes" | "setTimer">,
  { position, length }: ReadOnly<Snapshot>,
  { timeoutMs }: Options,
  before?: Lag
) => {
  const lag = Batches.assessLag(lanes.log, { index: position!.index, length }, before)
  return { ...lag, timer: setTimer("catchUp", timeoutMs + lag.waitMs, lag) }
}

/** Records a snapshot that a correct node has announced, if this node has not reached it. */
const recordOffer = (
  { state, lanes, update, setTimer }: Pick<Hook, "state" | "lanes" | "update" | "setTimer">,
  certificate: Proof.Verified<Proof.Certificate>,
  options: Options
) => {
  const snapshot = Proof.read(Mysticeti, "checkpoint", certificate)!.message
  const { index } = snapshot.position!
  const known = state.offered?.snapshot.position?.index ?? 0
  if (index <= Math.max(lanes.log.applied, known)) return []
  const offered = update.offered({ snapshot, from: certificate.votes.map(({ author }) => author) })
  return known > lanes.log.applied
    ? [offered]
    : [offered, assessLag({ lanes, setTimer }, snapshot, options).timer]
}

const checkpoints = { lane: "checkpoints", index: () => 1 } as const

/** Rejects a group that is too large, or in which faulty leaders could exhaust the window. */
const checkGroup = (system: QuorumSystem, { depth, interval }: Options) => {
  if (system.size > MEMBERS_MAX)
    return {
      reason: `the group has ${system.size} members, but Mysticeti supports ${MEMBERS_MAX}`,
      hint: "remove members from the group file"
    }
  // The window holds a checkpoint's history and the rounds up to the next checkpoint. A run of
  // faulty leaders extends the history, and another delays the commit, which takes five rounds.
  const rounds = depth + interval + 2 * getFaultyRoundsMax(system) + 5
  if (rounds <= WINDOW) return undefined
  return {
    reason: `the group may need ${rounds} rounds in memory, but Mysticeti stores ${WINDOW}`,
    hint: "remove light members from the group file, or reduce `depth` or `interval`"
  }
}

/**
 * Returns a Mysticeti node that replicates `stateMachine`.
 *
 * @param options overrides the defaults: `depth` 16, `interval` 8 and `timeoutMs` 500
 */
export const mysticeti = (
  stateMachine: StateMachine.StateMachine,
  options: Partial<Options> = {}
) => {
  const settings = { ...DEFAULTS, ...options }
  const { depth } = settings
  return Mysticeti.protocol(
    {
      requires: { faults: "byzantine" },
      state: ({ system }): State => ({
        depth: depth + getFaultyRoundsMax(system),
        dag: new Map(),
        disputes: new Map(),
        decided: create(PositionSchema, { ordered: system.members.map(() => 0) }),
        checkpoints: new Map()
      }),
      volatile: (): Volatile => ({
        schedule: new Map(),
        awaited: 0,
        expired: 0,
        offered: undefined,
        stable: undefined,
        fetching: undefined
      }),
      record: RecordSchema,
      evolve: {
        block: ({ dag }, { id, proof, hasQuorum, supports, certifies }) => {
          const { round, timeMs, parents, requests } = readBlock(proof!)
          if (!dag.has(round)) dag.set(round, new Map())
          dag.get(round)!.set(id, {
            id,
            author: proof!.author,
            round,
            timeMs,
            parents: parents.map(toEdge),
            hasRequests: requests.length > 0,
            proof: proof!,
            hasQuorum,
            supports,
            certifies
          })
        },
        checkpoint: ({ checkpoints }, position) => void checkpoints.set(position.index, position),
        disputed: ({ disputes }, round) => void openDispute(disputes, round),
        claimed: ({ disputes }, round) => void (openDispute(disputes, round).isClaimed = true),
        delivered: ({ disputes }, { round, digests }) => {
          for (const digest of digests) openDispute(disputes, round).accepted.add(toId(digest))
        },
        pruned: ({ dag, disputes, checkpoints }, first) => {
          for (const byRound of [dag, disputes])
            for (const round of byRound.keys()) if (round < first) byRound.delete(round)
          for (const [index, { round }] of checkpoints) if (round < first) checkpoints.delete(index)
        }
      },
      lookup: ({ state, index, name }) => state.dag.get(index)?.get(toId(name))?.proof,
      checkGroup: (system) => checkGroup(system, settings),
      lanes: {
        log: { window: 256 },
        dag: { window: WINDOW, rounds: MEMBERS_MAX, manualWatermark: true, grows: "window" },
        checkpoints: { rounds: "latest" }
      },
      stateMachine: { ...stateMachine.spec, reconfigurable: false },
      timers: {
        leader: ({ update }, round: number) => update.expired(round),
        // Fetches the latest snapshot unless this node is catching up through the DAG.
        // The node rejoins at the stable checkpoint without waiting for that snapshot. The other
        // correct nodes may be at different checkpoints, and need its blocks to reach the same one.
        catchUp: ({ lanes, update, fetch, setTimer, ...context }, before: Lag) => {
          const { offered, stable } = context.state
          const { snapshot, from } = offered!
          const { position, digest, length } = snapshot
          if (lanes.log.applied >= position!.index) return []
          const { isClosingIn, timer: again } = assessLag(
            { lanes, setTimer },
            snapshot,
            settings,
            before
          )
          if (isClosingIn) return again
          const fetched = fetch({ index: position!.index, digest, length, from })
          // Skipping past the snapshot in transfer would leave a gap that needs another transfer.
          if (lanes.log.fetching > 0) return [again, fetched]
          const skipped = stable === undefined ? [] : skipTo(context, stable)
          return [again, skipped, update.fetching(position), fetched]
        }
      },
      onTurnEnd: (context) => [
        claim(context),
        commit(context, stateMachine, settings),
        propose(context, settings)
      ],
      onSnapshotTaken: ({ index, digest, length, state, forward, ...context }) => {
        const position = state.checkpoints.get(index)
        if (position === undefined) return []
        // A lagging node reaches a checkpoint after its peers have replaced their votes for it.
        const isStable = position.round <= (state.stable?.round ?? 0)
        const pruned = isStable ? prune(context, position, state.depth) : []
        return [forward.checkpoint({ position, digest, length }), pruned]
      },
      // The position tells this node which blocks the snapshot already includes.
      onSnapshotInstalled: ({ snapshot, offer, forward, ...context }) => {
        const [installed, position] = [snapshot(), context.state.fetching!]
        return [
          skipTo(context, position),
          offer(installed),
          forward.checkpoint({ position, digest: installed.digest, length: installed.length })
        ]
      }
    },
    {
      submit: ({ message, proof, bodyBytesMax, fail, wait }) => {
        const problem = Batches.validateRequest(stateMachine, { message, proof }, bodyBytesMax / 2)
        return problem === undefined ? wait : fail("invalid_argument", problem)
      },
      propose: {
        lane: "dag",
        index: (m) => m.round,
        parents: (m) => m.parents.map(({ round, digest }) => ({ index: round, digest })),
        isValid: ({ message: { round, parents }, system }) =>
          parents.length <= system.size && parents.every((parent) => parent.round < round),
        each: [
          (context) => {
            const { message, author, state, persist } = context
            if (isFirst(state.dag, state.disputes, message.round, author)) return store(context)
            const isKnown = state.dag.get(message.round)?.has(getId(context.proof))
            return isKnown || state.disputes.has(message.round)
              ? []
              : persist.disputed(message.round)
          },
          (context) => {
            const dispute = context.state.disputes.get(context.message.round)
            if (dispute === undefined) return []
            return dispute.accepted.has(getId(context.proof)) ? store(context) : context.wait
          }
        ]
      },
      echo: {
        ...claims,
        each: (context) => {
          const { message, author, state, system, persist, forward, wait } = context
          if (system.rank(author) !== message.claimer) return []
          if (!hasPassed(context, message.round)) return wait
          const isNew = !state.disputes.has(message.round)
          return [forward.echo(message), isNew ? persist.disputed(message.round) : []]
        },
        agreed: ({ votes: { value }, ...context }) =>
          hasPassed(context, value.round) ? context.forward.ready(value) : context.wait
      },
      ready: {
        ...claims,
        agreed: {
          oneCorrect: ({ votes: { value }, ...context }) =>
            hasPassed(context, value.round) ? context.forward.ready(value) : context.wait,
          quorum: ({ votes, persist }) => persist.delivered(votes.value)
        }
      },
      checkpoint: {
        ...checkpoints,
        round: (m) => m.position!.round,
        agreed: {
          oneCorrect: ({ votes, ...context }) => recordOffer(context, votes.certificate, settings),
          quorum: ({ votes, round, state, forward, wait, ...context }) => {
            if (round > state.decided.round) return wait
            const stable = forward.stable({ votes: votes.certificate }, { to: "others" })
            return [stable, ...prune(context, votes.value.position!, state.depth)]
          }
        }
      },
      stable: {
        ...checkpoints,
        round: (m) => m.votes?.round ?? 0,
        each: ({ message: { votes }, round, system, ignore, ...context }) => {
          const { stable, decided } = context.state
          if (round <= Math.max(stable?.round ?? 0, decided.round)) return []
          const agreed =
            votes && Proof.agreed(Mysticeti, "checkpoint", votes, system, system.quorum)
          if (agreed === undefined) return ignore("invalid checkpoint certificate")
          const { position } = agreed.message
          return [context.update.stable(position), ...recordOffer(context, votes!, settings)]
        }
      }
    }
  )
}
