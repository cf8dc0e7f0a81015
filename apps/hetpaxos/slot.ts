/**
 * The acceptor and learner roles for one slot of the log, independent of any network. A slot holds
 * the DAG of well-formed messages, from which these functions determine what the acceptor may send
 * next and what each learner has decided. The caller must deliver messages in causal order.
 */
import type { ReadOnly } from "quorate"
import { type Ballot, derive, isAbove, isSameBallot, type Message, type Vertex } from "./dag.ts"
import { type Bits, containsSet, type LearnerGraph } from "./learnerGraph.ts"

/** The number of recent messages to reference per acceptor. Two suffice to prove equivocation. */
const PARENTS_PER_AUTHOR_MAX = 2

export interface Slot {
  /** This acceptor's index in the learner graph. */
  readonly self: number
  /** The DAG's vertices, keyed by message name. */
  readonly nodes: Map<string, Vertex>
  /** The acceptor's last message, and the messages that it has not referenced yet. */
  recent: ReadonlyArray<Vertex>
  /** The highest ballot that each acceptor has promised. */
  readonly promised: Array<Ballot | undefined>
  /** The acceptors that have voted, by ballot and then by learner. */
  readonly votes: Map<string, Array<Bits>>
  /** The ballot in which each learner decided. */
  readonly decided: Array<Ballot | undefined>
}
export const makeSlot = ({ acceptors, learners }: LearnerGraph, self: number): Slot => ({
  self,
  nodes: new Map(),
  recent: [],
  promised: acceptors.map(() => undefined),
  votes: new Map(),
  decided: learners.map(() => undefined)
})

/** An unsigned message. It has no name yet, because a name is the hash of the signed message. */
export type Draft = Omit<Message, "name">

/** Adds a message if it is well-formed. All of its references must have been added before. */
export const addMessage = (graph: LearnerGraph, slot: Slot, message: Message): void => {
  const node = derive(graph, slot.nodes, message)
  if (typeof node === "string") return
  slot.nodes.set(node.name, node)
  const { recent, self, promised } = slot
  promised[node.author] = findHighest([node.ballot, promised[node.author] ?? node.ballot])
  if (node.author === self)
    slot.recent = [node, ...recent.filter(({ name }) => !message.refs.includes(name))]
  else slot.recent = [...recent, node]
  if (node.votes !== 0) countVote(graph, slot, node)
}

const countVote = (
  { quorums }: LearnerGraph,
  slot: Slot,
  { ballot, author, votes }: Vertex
): void => {
  const key = `${ballot.number}/${ballot.value}`
  const voters = slot.votes.get(key) ?? quorums.map(() => 0)
  slot.votes.set(key, voters)
  for (const [l, sets] of quorums.entries()) {
    if (((votes >>> l) & 1) === 0) continue
    voters[l]! |= 1 << author
    if (containsSet(sets, voters[l]!)) slot.decided[l] ??= ballot
  }
}

/** Returns the acceptor's last message. */
export const getLastSent = ({ self, recent }: ReadOnly<Slot>): Vertex | undefined =>
  recent.find(({ author }) => author === self)

/** Returns the highest ballot, or `undefined` if the list is empty. */
export const findHighest = (ballots: ReadonlyArray<Ballot>): Ballot | undefined =>
  ballots.reduce<Ballot | undefined>(
    (highest, ballot) => (highest === undefined || isAbove(ballot, highest) ? ballot : highest),
    undefined
  )

/** Returns the acceptors that have promised this ballot or a higher one. */
export const getPromisedAtLeast = ({ promised }: ReadOnly<Slot>, ballot: Ballot): Bits =>
  promised.reduce((set, promise, rank) => {
    const counts = promise !== undefined && !isAbove(ballot, promise)
    return counts ? set | (1 << rank) : set
  }, 0)

/** Returns the acceptors whose last promise is for this ballot. */
export const getFollowers = ({ promised }: ReadOnly<Slot>, ballot: Ballot): Bits =>
  promised.reduce(
    (set, last, rank) =>
      last !== undefined && isSameBallot(ballot, last) ? set | (1 << rank) : set,
    0
  )

/** Returns the first of `nodes` whose causal past contains the highest vote for `learner`. */
const findBestInformed = (nodes: ReadonlyArray<Vertex>, learner: number): Vertex | undefined => {
  let best: { readonly node: Vertex; readonly ballot: Ballot } | undefined
  for (const node of nodes) {
    const ballot = node.highest[learner]!.first?.ballot
    if (ballot !== undefined && (best === undefined || isAbove(ballot, best.ballot)))
      best = { node, ballot }
  }
  return best?.node
}

/**
 * Drafts the acceptor's next message by choosing its references from the recent messages:
 * - It omits the messages that `mayReference` rejects. A message belongs to the highest ballot in
 *   its causal past, so referencing a higher ballot would move the draft into that ballot.
 * - It keeps only the latest messages of each acceptor, so that a Byzantine acceptor cannot crowd
 *   out the others.
 * - It adds a message that knows the highest vote. Leaders propose that vote's value again, and an
 *   acceptor that voted for another value may switch only once a quorum knows the higher vote.
 */
const makeDraft = (
  { self, recent, decided }: ReadOnly<Slot>,
  mayReference: (ballot: Ballot) => boolean,
  promisedBallot?: Ballot
): Draft => {
  const known = recent.filter(({ ballot }) => mayReference(ballot))
  const counts: Array<number> = []
  const latest = known.toReversed().filter(({ author }) => {
    counts[author] = (counts[author] ?? 0) + 1
    return counts[author] <= PARENTS_PER_AUTHOR_MAX
  })
  const informed = decided.flatMap((_, l) => findBestInformed([...latest, ...known], l) ?? [])
  const refs = new Set([...latest, ...informed].map(({ name }) => name))
  return { author: self, refs: [...refs], promisedBallot }
}

/**
 * Returns the acceptor's promise for a proposal, unless it has already promised that ballot number
 * or a higher one. A leader that proposes several values with one number thus gets one promise.
 */
export const draftPromise = (slot: ReadOnly<Slot>, promisedBallot: Ballot): Draft | undefined => {
  const previous = getLastSent(slot)?.ballot
  if (previous !== undefined && promisedBallot.number <= previous.number) return undefined
  return makeDraft(slot, (ballot) => isAbove(promisedBallot, ballot), promisedBallot)
}

/** Returns the vote that the acceptor can send now, if there is one. */
export const draftVote = (graph: LearnerGraph, slot: ReadOnly<Slot>): Draft | undefined => {
  const promised = getLastSent(slot)?.ballot
  if (promised === undefined) return undefined
  const message = makeDraft(slot, (ballot) => !isAbove(ballot, promised))
  const node = derive(graph, slot.nodes, { ...message, name: "" })
  return typeof node === "string" ? undefined : message
}

/** Returns the values that have votes, starting with the value of the highest vote. */
export const getVotedValues = ({ nodes }: ReadOnly<Slot>): ReadonlyArray<string> => {
  const ballots = [...nodes.values()].flatMap(({ votes, ballot }) => (votes === 0 ? [] : ballot))
  ballots.sort((a, b) => Number(isAbove(b, a)) - Number(isAbove(a, b)))
  return [...new Set(ballots.map(({ value }) => value))]
}

/**
 * Returns the value that a leader must propose again, because a value with votes may already be
 * decided. With one learner, that is the value of the highest vote. With several learners, an
 * acceptor may still be bound by a lower vote that it cast for another learner. Only the lower
 * vote's value may then be able to gather a quorum, so leaders cycle through all values that have
 * votes.
 */
export const getValueToRepeat = (slot: ReadOnly<Slot>, turn: number): string | undefined => {
  const values = getVotedValues(slot)
  return slot.decided.length === 1 ? values[0] : values.toSorted()[turn % values.length]
}

/** Returns the names of the votes that prove the decisions: one per learner and acceptor. */
export const getDecidingVotes = ({ nodes, decided }: ReadOnly<Slot>): ReadonlyArray<string> => {
  const names = new Map<string, string>()
  for (const { name, author, ballot, votes } of nodes.values()) {
    for (const [l, decision] of decided.entries()) {
      const counts =
        decision !== undefined && isSameBallot(decision, ballot) && ((votes >>> l) & 1) === 1
      if (counts) names.set(`${l}/${author}`, name)
    }
  }
  return [...new Set(names.values())]
}
