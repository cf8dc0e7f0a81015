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
import { type Directive, Proof, type QuorumSystem, type Service, type StateMachine } from "quorate"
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
  RecordSchema
} from "./gen/mysticeti/v1/mysticeti_quorate.ts"
import { type Schedule, selectRequests } from "./requests.ts"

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
  /** The maximum number of requests in a block. */
  readonly batchMax: number
}
const DEFAULTS: Options = { depth: 16, interval: 8, timeoutMs: 500, batchMax: 4_096 }

/** The number of rounds that a node stores, unless they pass without a checkpoint. */
const WINDOW = 512
const MEMBERS_MAX = 128
/** A node that has produced no block for this many rounds owns no requests. */
const ACTIVE_ROUNDS = 4
/** A leader postpones its requests if their commit would get a timestamp older than this. */
const STALE_MS = 1000

/** What a node needs, apart from the DAG, to continue the total order. All nodes agree on it. */
interface Position {
  /** The leaders of this round and of all earlier rounds are committed or skipped. */
  readonly round: number
  /** The round of the last committed leader, and the timestamp of its commit. */
  readonly committed: number
  readonly timeMs: number
  /** The round of each member's last ordered block, by rank. */
  readonly ordered: ReadonlyArray<number>
}
interface State {
  /**
   * The number of rounds of history that a committed leader orders. It spans the longest run of
   * faulty leaders, because the blocks of those rounds must wait for the next correct leader.
   */
  readonly depth: number
  readonly dag: Map<number, Map<string, Vertex>>
  readonly disputes: Disputes
  position: Position
}
interface Volatile {
  schedule: Schedule
  /** The round for which the leader timer was last set, and the round for which it last expired. */
  awaited: number
  expired: number
}
interface Declared {
  readonly state: State
  readonly volatile: Volatile
  readonly record: typeof RecordSchema
  readonly lanes: "log" | "dag"
  readonly timers: "leader"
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

const toCommands = (batch: Batches.Batch) =>
  Batches.toCommands(batch, (signed) => Proof.readRequest(Mysticeti, "submit", signed))

/** Orders the round after `before`. Returns the new position and the round's requests. */
const advance = ({ state, system }: Hook, before: Position, leader: Decision) => {
  const round = before.round + 1
  if (leader === "skip") return { position: { ...before, round }, requests: [] }
  const { blocks, ordered } = linearize(state.dag, leader, before.ordered, state.depth, system)
  const requests = blocks.flatMap((it) => (it.hasRequests ? readBlock(it.proof).requests : []))
  const timeMs = Math.max(before.timeMs, getAgreedTimeMs(state.dag, leader, system))
  return { position: { round, committed: leader.round, timeMs, ordered }, requests }
}

/** Applies the rounds that have been decided since the last turn. */
const commit = (context: Hook, { interval }: Options) => {
  const { state, system, lanes, persist, apply } = context
  const directives: Array<Directive> = []
  let before: Position = state.position
  for (const decision of decide(state.dag, before.round, system)) {
    const { position, requests } = advance(context, before, decision)
    const { round: index, timeMs } = position
    if (index > lanes.log.last) break
    const checkpoint = index % interval === 0 && position
    directives.push(apply(toCommands({ requests, timeMs }), { index, checkpoint }))
    directives.push(persist.position(position))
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
const propose = (context: Hook, { timeoutMs, batchMax }: Options) => {
  const { state, self, system, lanes, calls, clock, update, forward, setTimer } = context
  const { dag, position: decided, depth } = state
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
  const proposer = { self, active, depth, batchMax, bytes: context.bodyBytesMax / 2 }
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
  round < lanes.dag.next || round <= state.position.round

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
 * @param options overrides the defaults: `depth` 16, `interval` 8, `timeoutMs` 500 and `batchMax`
 * 4,096
 */
export const mysticeti = (
  stateMachine: StateMachine.StateMachine,
  options: Partial<Options> = {}
) => {
  const settings = { ...DEFAULTS, ...options }
  const { depth } = settings
  /** Skipping a request after its block has committed would let different versions diverge. */
  const storeIfValid = (context: Received) =>
    Batches.isValid(stateMachine, toCommands(readBlock(context.proof))) ? store(context) : []
  return Mysticeti.protocol(
    {
      // A node that refused a correct author's block over one request could stall the whole DAG.
      requires: { faults: "byzantine", listedClients: true },
      state: ({ system }): State => ({
        depth: depth + getFaultyRoundsMax(system),
        dag: new Map(),
        disputes: new Map(),
        position: { round: 0, committed: 0, timeMs: 0, ordered: system.members.map(() => 0) }
      }),
      volatile: (): Volatile => ({ schedule: new Map(), awaited: 0, expired: 0 }),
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
        disputed: ({ disputes }, round) => void openDispute(disputes, round),
        claimed: ({ disputes }, round) => void (openDispute(disputes, round).isClaimed = true),
        delivered: ({ disputes }, { round, digests }) => {
          for (const digest of digests) openDispute(disputes, round).accepted.add(toId(digest))
        },
        pruned: ({ dag, disputes }, first) => {
          for (const byRound of [dag, disputes])
            for (const round of byRound.keys()) if (round < first) byRound.delete(round)
        }
      },
      lookup: ({ state, index, name }) => state.dag.get(index)?.get(toId(name))?.proof,
      checkGroup: (system) => checkGroup(system, settings),
      lanes: {
        log: { window: WINDOW, grows: "window" },
        dag: { window: WINDOW, rounds: MEMBERS_MAX, manualWatermark: true, grows: "window" }
      },
      stateMachine: { ...stateMachine.spec, reconfigurable: false },
      timers: { leader: ({ update }, round: number) => update.expired(round) },
      onTurnEnd: (context) => [
        claim(context),
        commit(context, settings),
        propose(context, settings)
      ],
      // No leader after the checkpoint can order the rounds below `first`.
      onCheckpoint: ({ index, position, state, persist, setLowWatermark }) => {
        const first = Math.max(1, index + 1 - state.depth)
        const skipped = position && index > state.position.round ? persist.position(position) : []
        return [skipped, persist.pruned(first), setLowWatermark("dag", first)]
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
            if (isFirst(state.dag, state.disputes, message.round, author))
              return storeIfValid(context)
            const isKnown = state.dag.get(message.round)?.has(getId(context.proof))
            return isKnown || state.disputes.has(message.round)
              ? []
              : persist.disputed(message.round)
          },
          (context) => {
            const dispute = context.state.disputes.get(context.message.round)
            if (dispute === undefined) return []
            return dispute.accepted.has(getId(context.proof)) ? storeIfValid(context) : context.wait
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
      }
    }
  )
}
