/**
 * The state of a Heterogeneous Paxos node. The WAL stores signed messages, and replaying them
 * rebuilds each slot's DAG and decisions. A message's name is its digest in hexadecimal.
 */
import { type NodeId, Proof, type QuorumSystem, type ReadOnly, type Service } from "quorate"
import type { Replication } from "quorate/consensus"
import type { CommandSchema } from "quorate/gen/quorate/v1/application_pb.js"
import { type Batch, HetPaxos, type RecordSchema } from "../../gen/hetpaxos/v1/hetpaxos_quorate.ts"
import type { Ballot } from "./dag.ts"
import { buildGraph } from "./groupGraph.ts"
import { type Bits, type LearnerGraph, merge, type SetFamily } from "./learnerGraph.ts"
import { addMessage, makeSlot, type Slot } from "./slot.ts"

/** The maximum number of open slots above the last stable checkpoint. */
export const WINDOW = 32
/** The ballots of a slot, and the positions of an acceptor's messages, before the lane grows. */
export const ROUNDS = 64

/** Messages as their authors signed them, keyed by name. */
type SignedMessages = Map<string, Proof.Verified<Proof.SignedMessage>>

/** A slot that this node has not applied, or that some learner has not decided. */
export interface OpenSlot {
  readonly slot: Slot
  readonly signed: SignedMessages
  /**
   * Each proposal's ballot, keyed by the proposal's name. A ballot identifies its value by the name
   * of the proposal that first carried the batch.
   */
  readonly proposals: Map<string, Ballot>
  /** The number of the ballot whose leader may propose now. */
  currentBallot: number
  /** Whether this node has passed its learner's decision to the application. */
  isApplied: boolean
}

/** What a node knows about equivocation in a slot. See forks.ts. */
export interface Dispute {
  /** The ranks of the acceptors that have equivocated. */
  accused: Bits
  /** The entries of the delivered claims, as formatted by {@link toClaimKey}. */
  readonly claimed: Set<string>
  /** The messages that no delivered claim lists yet, by the key that such a claim would have. */
  readonly withheld: SignedMessages
}

/** The number of a slot's rounds that one claim covers, which keeps claims small. */
export const PAGE_ROUNDS = 16
/** The IDs of the signed phases, in the order in which a claim lists their messages. */
export const PHASES = ["Propose", "PromiseOrVote"].map((name) =>
  Proof.getMethodId(`${HetPaxos.descriptor.typeName}/${name}`)
)

/** Returns where a claim lists the message. */
export const locate = ({ method, round }: Proof.SignedMessage) => ({
  page: Math.floor(round / PAGE_ROUNDS),
  offset: PHASES.length * (round % PAGE_ROUNDS) + PHASES.indexOf(method)
})

/** Includes the digest's place in the claim, so that a claim admits only one message per place. */
const toClaimKey = (accused: number, page: number, offset: number, digest: Uint8Array) =>
  `${accused}/${page}/${offset}/${toHex(digest)}`

/** Returns the key of the entry by which a claim would list the message. */
export const getClaimKey = ({ members }: ReadOnly<State>, signed: Proof.SignedMessage): string => {
  const { page, offset } = locate(signed)
  return toClaimKey(members.indexOf(signed.author), page, offset, Proof.digestOf(signed))
}

export interface State {
  /**
   * The learners that acceptors vote for. If possible, the group file's learners are merged into a
   * single learner; see `merge` in learnerGraph.ts.
   */
  readonly graph: LearnerGraph
  /** The learner of `graph` whose decisions this node applies. */
  readonly learner: number
  /** The quorums of the group file's learners, by name. */
  readonly quorums: Map<string, SetFamily>
  readonly members: ReadonlyArray<NodeId>
  readonly self: number
  readonly open: Map<number, OpenSlot>
  /** The messages of the slots decided since the last checkpoint, which peers may still request. */
  readonly decided: Map<number, SignedMessages>
  readonly disputes: Map<number, Dispute>
  /**
   * A sample of cluster time. It pairs a decided batch's timestamp with this node's local time at
   * that decision, and is `undefined` before the first decision. A local clock may be wrong by
   * years, so it only measures the time that has elapsed since the sample; see
   * `Batches.estimateTime`.
   */
  time: { timeMs: number; atMs: number } | undefined
}

export interface Volatile {
  /** The highest slot that each node has announced as decided, in the order of `members`. */
  readonly progress: ReadonlyArray<number>
  /** The ballot for which the ballot timer was armed, and this node's uptime when it expires. */
  readonly waiting:
    | { readonly slot: number; readonly ballot: number; readonly untilMs: number }
    | undefined
}

/** The declarations of the protocol, for the types of its handlers. */
interface Declarations {
  readonly state: State
  readonly volatile: Volatile
  readonly record: typeof RecordSchema
  readonly lanes: "slots" | "forks" | "progress"
  readonly timers: "ballotTimeout" | "audit"
  readonly command: typeof CommandSchema
  readonly query: Replication.Query
}
/** The handler of a method. */
export type On<Method extends keyof Service.MethodsOf<HetPaxos>> = Service.HandlerOf<
  HetPaxos,
  Declarations,
  Method
>
/** A hook or a timer. */
export type When<Event = unknown> = Service.HookOf<HetPaxos, Declarations, Event>
export type Context = Parameters<When>[0]

export const toHex = (bytes: Uint8Array): string => Buffer.from(bytes).toString("hex")
export const fromHex = (hex: string): Uint8Array => new Uint8Array(Buffer.from(hex, "hex"))

export const initialState = ({
  self,
  system
}: {
  readonly self: NodeId
  readonly system: QuorumSystem
}) => {
  const declared = buildGraph(system)
  const graph = declared.isMerged ? merge(declared) : declared
  const learner = Math.max(0, graph.learners.indexOf(system.learner ?? ""))
  const { members } = system
  const state: State = {
    graph,
    learner,
    quorums: new Map(declared.learners.map((name, l) => [name, declared.quorums[l]!])),
    members,
    self: system.rank(self),
    open: new Map(),
    decided: new Map(),
    disputes: new Map(),
    time: undefined
  }
  return state
}

export const initialVolatile = ({ system }: { readonly system: QuorumSystem }): Volatile => ({
  progress: system.members.map(() => 0),
  waiting: undefined
})

/** Applies WAL records. A record that has no function here overwrites the field of that name. */
export const evolve: Service.EvolveOf<State, typeof RecordSchema> = {
  received: (state, signed) => receive(state, signed),
  ballotChanged: (state, { slot, ballot }) =>
    void (getOrOpenSlot(state, slot).currentBallot = ballot),
  decided: (state, slot) => {
    state.open.get(slot)!.isApplied = true
    closeIfDone(state, slot)
  },
  accused: ({ disputes }, { slot, accused }) =>
    void (getOrOpenDispute(disputes, slot).accused |= 1 << accused),
  withheld: (state, signed) =>
    void getOrOpenDispute(state.disputes, signed.index).withheld.set(
      getClaimKey(state, signed),
      signed
    ),
  claimed: (state, { slot, accused, page, digests }) => {
    const { claimed, withheld } = getOrOpenDispute(state.disputes, slot)
    for (const [offset, digest] of digests.entries()) {
      const key = toClaimKey(accused, page, offset, digest)
      if (digest.length > 0) claimed.add(key)
      if (withheld.has(key)) receive(state, withheld.get(key)!)
    }
  },
  stable: ({ open, decided, disputes }, slot) => {
    for (const slots of [open, decided, disputes])
      for (const index of slots.keys()) if (index <= slot) slots.delete(index)
  }
}

const getOrOpenDispute = (disputes: State["disputes"], slot: number): Dispute => {
  if (!disputes.has(slot))
    disputes.set(slot, { accused: 0, claimed: new Set(), withheld: new Map() })
  return disputes.get(slot)!
}

const getOrOpenSlot = ({ graph, self, open }: State, index: number): OpenSlot => {
  const fresh = (): OpenSlot => ({
    slot: makeSlot(graph, self),
    signed: new Map(),
    proposals: new Map(),
    currentBallot: 0,
    isApplied: false
  })
  const found = open.get(index) ?? fresh()
  open.set(index, found)
  return found
}

/** A node that has applied a slot keeps voting in it until every learner has decided. */
const closeIfDone = ({ open, decided }: State, index: number): void => {
  const { isApplied, slot, signed } = open.get(index)!
  if (!isApplied || slot.decided.includes(undefined)) return
  decided.set(index, signed)
  open.delete(index)
}

/** Returns true if this node has passed the slot's decision to the application. */
export const isDecided = ({ open, decided }: ReadOnly<State>, slot: number): boolean =>
  decided.has(slot) || open.get(slot)?.isApplied === true

/** Returns the slot that this node has to decide next, unless the node has nothing to decide. */
export const getPendingSlot = ({ state, lanes, calls }: Context): number | undefined => {
  const slot = lanes.slots.applied + 1
  const hasWork = state.open.has(slot) || calls.count > 0
  return hasWork && !isDecided(state, slot) ? slot : undefined
}

/** Returns the messages of a slot, unless this node has discarded them. */
export const getSignedMessages = ({ open, decided }: ReadOnly<State>, slot: number) =>
  open.get(slot)?.signed ?? decided.get(slot)

/** Adds a message to its slot. The engine delivers a message only after all of its references. */
const receive = (state: State, signed: Proof.Verified<Proof.SignedMessage>): void => {
  const name = toHex(Proof.digestOf(signed))
  const decided = state.decided.get(signed.index)
  // Keep a late message for a decided slot, because peers may request it.
  if (decided !== undefined) {
    decided.set(name, signed)
    return
  }
  const { slot, signed: known, proposals } = getOrOpenSlot(state, signed.index)
  // Peers retransmit their messages after a restart.
  if (known.has(name)) return
  known.set(name, signed)
  const proposal = Proof.read(HetPaxos, "propose", signed)?.message
  if (proposal !== undefined) {
    const { ballot: number, value } = proposal
    const original =
      value.case === "original" ? proposals.get(toHex(value.value)) : { number, value: name }
    // Peers may not accept a later ballot's messages yet, and would then miss that reference.
    if (original !== undefined && original.number <= number)
      proposals.set(name, { number, value: original.value })
    return
  }
  const message = Proof.read(HetPaxos, "promiseOrVote", signed)?.message
  if (message === undefined) return
  const promisedBallot =
    message.proposal.length === 0 ? undefined : proposals.get(toHex(message.proposal))
  // Ignore a promise that does not reference a valid proposal.
  if (message.proposal.length > 0 && promisedBallot === undefined) return
  const refs = message.refs.map(toHex)
  const ballot = promisedBallot?.number ?? getHighestBallot(slot, refs)
  // A ballot takes one promise, and one vote per learner. A Byzantine acceptor could claim a
  // position that only this node's lane has grown to, and peers would miss that reference.
  if (message.position > (ballot + 1) * (state.graph.learners.length + 1)) return
  const author = state.members.indexOf(signed.author)
  addMessage(state.graph, slot, { name, author, refs, promisedBallot })
  closeIfDone(state, signed.index)
}

const getHighestBallot = ({ nodes }: Slot, names: ReadonlyArray<string>): number =>
  Math.max(0, ...names.map((name) => nodes.get(name)?.ballot.number ?? 0))

/** Returns the batch that a ballot's value stands for. */
export const getBatch = (
  { signed }: ReadOnly<Pick<OpenSlot, "signed">>,
  value: string
): Proof.Verified<Batch> | undefined => {
  const proposal = Proof.read(HetPaxos, "propose", signed.get(value)!)?.message
  return proposal?.value.case === "batch" ? proposal.value.value : undefined
}
