/**
 * One acceptor and all learners, in one slot of a log: which messages there are, what the acceptor
 * can send next, and what is decided. Whoever carries the messages calls these functions.
 */
import type { ReadOnly } from "quorate"
import { type Ballot, derive, isAbove, isSame, type Message, type Node } from "./dag.ts"
import { type Bits, isAmong, type LearnerGraph } from "./learnerGraph.ts"

/** Messages of one acceptor that a message names. Two can prove that it is faulty. */
const NAMED_MAX = 2

export interface Slot {
  /** The acceptor's rank. */
  readonly self: number
  /** By name. */
  readonly nodes: Map<string, Node>
  /** The acceptor's last message, and those that it has not named yet. */
  recent: ReadonlyArray<Node>
  /** By acceptor: the highest ballot that it has promised. */
  readonly promised: Array<Ballot | undefined>
  /** By ballot, then by learner: who has voted. */
  readonly votes: Map<string, Array<Bits>>
  /** By learner. */
  readonly decided: Array<Ballot | undefined>
}
export const emptySlot = ({ acceptors, learners }: LearnerGraph, self: number): Slot => ({
  self,
  nodes: new Map(),
  recent: [],
  promised: acceptors.map(() => undefined),
  votes: new Map(),
  decided: learners.map(() => undefined)
})

/** A message before it has a name. */
export type Draft = Omit<Message, "name">

/** Adds a message, unless no correct acceptor sends it. All that it names comes first. */
export const add = (graph: LearnerGraph, slot: Slot, message: Message): void => {
  const node = derive(graph, slot.nodes, message)
  if (typeof node === "string") return
  slot.nodes.set(node.name, node)
  const { recent, self, promised } = slot
  promised[node.author] = highestOf([node.ballot, promised[node.author] ?? node.ballot])
  if (node.author === self)
    slot.recent = [node, ...recent.filter(({ name }) => !message.refs.includes(name))]
  else slot.recent = [...recent, node]
  if (node.votes !== 0) count(graph, slot, node)
}

const count = ({ quorums }: LearnerGraph, slot: Slot, { ballot, author, votes }: Node): void => {
  const key = `${ballot.number}/${ballot.value}`
  const voters = slot.votes.get(key) ?? quorums.map(() => 0)
  slot.votes.set(key, voters)
  for (const [l, sets] of quorums.entries()) {
    if (((votes >>> l) & 1) === 0) continue
    voters[l]! |= 1 << author
    if (isAmong(sets, voters[l]!)) slot.decided[l] ??= ballot
  }
}

/** Returns the acceptor's last message. */
export const lastOf = ({ self, recent }: ReadOnly<Slot>): Node | undefined =>
  recent.find(({ author }) => author === self)

/** Returns the highest of some ballots, or nothing for none. */
export const highestOf = (ballots: ReadonlyArray<Ballot>): Ballot | undefined =>
  ballots.reduce<Ballot | undefined>(
    (highest, one) => (highest === undefined || isAbove(one, highest) ? one : highest),
    undefined
  )

/** Returns the acceptors that have promised this ballot or a higher one. */
export const promisedBy = ({ promised }: ReadOnly<Slot>, ballot: Ballot): Bits =>
  promised.reduce((set, one, rank) => {
    const counts = one !== undefined && !isAbove(ballot, one)
    return counts ? set | (1 << rank) : set
  }, 0)

/** Returns the acceptors whose last promise is for this ballot. */
export const followersOf = ({ promised }: ReadOnly<Slot>, ballot: Ballot): Bits =>
  promised.reduce(
    (set, one, rank) => (one !== undefined && isSame(ballot, one) ? set | (1 << rank) : set),
    0
  )

/** Returns the first message that knows the highest vote for a learner, unless there is no vote. */
const bestInformed = (nodes: ReadonlyArray<Node>, learner: number): Node | undefined => {
  let best: { readonly node: Node; readonly ballot: Ballot } | undefined
  for (const node of nodes) {
    const ballot = node.highest[learner]!.first?.ballot
    if (ballot !== undefined && (best === undefined || isAbove(ballot, best.ballot)))
      best = { node, ballot }
  }
  return best?.node
}

/**
 * A message references nothing that knows a higher ballot, because it would then belong to that
 * ballot. It references only the latest messages of each acceptor, so that a Byzantine acceptor
 * cannot crowd out the others. It also references the highest vote: leaders repeat that vote's
 * value, and acceptors that voted for another value can follow only once a quorum knows the vote.
 */
const draft = (
  { self, recent, decided }: ReadOnly<Slot>,
  isNamed: (ballot: Ballot) => boolean,
  answers?: Ballot
): Draft => {
  const known = recent.filter(({ ballot }) => isNamed(ballot))
  const counts: Array<number> = []
  const named = known.toReversed().filter(({ author }) => {
    counts[author] = (counts[author] ?? 0) + 1
    return counts[author] <= NAMED_MAX
  })
  const informed = decided.flatMap((_, l) => bestInformed([...named, ...known], l) ?? [])
  const refs = new Set([...named, ...informed].map(({ name }) => name))
  return { author: self, refs: [...refs], answers }
}

/**
 * Returns the acceptor's answer to a proposal, or nothing if it has promised a ballot with a number
 * as high. A leader with many values for one number gets one answer.
 */
export const promise = (slot: ReadOnly<Slot>, answers: Ballot): Draft | undefined => {
  const before = lastOf(slot)?.ballot
  if (before !== undefined && answers.number <= before.number) return undefined
  return draft(slot, (ballot) => isAbove(answers, ballot), answers)
}

/** Returns the vote that the acceptor can send now, if there is one. */
export const vote = (graph: LearnerGraph, slot: ReadOnly<Slot>): Draft | undefined => {
  const promised = lastOf(slot)?.ballot
  if (promised === undefined) return undefined
  const message = draft(slot, (ballot) => !isAbove(ballot, promised))
  const node = derive(graph, slot.nodes, { ...message, name: "" })
  return typeof node === "string" ? undefined : message
}

/** Returns the values that have votes, starting with the value of the highest vote. */
export const votedValues = ({ nodes }: ReadOnly<Slot>): ReadonlyArray<string> => {
  const ballots = [...nodes.values()].flatMap(({ votes, ballot }) => (votes === 0 ? [] : ballot))
  ballots.sort((a, b) => Number(isAbove(b, a)) - Number(isAbove(a, b)))
  return [...new Set(ballots.map(({ value }) => value))]
}

/**
 * Returns the value that a leader repeats, if there are votes: one of their values may be decided.
 * With one learner, the highest vote buries all others. With several, the acceptors may be free to
 * vote for a lower value only, so leaders try each value in turn.
 */
export const valueToRepeat = (slot: ReadOnly<Slot>, turn: number): string | undefined => {
  const values = votedValues(slot)
  return slot.decided.length === 1 ? values[0] : values.toSorted()[turn % values.length]
}

/** Returns the names of votes that show what is decided: for each learner one of each acceptor. */
export const decidingVotes = ({ nodes, decided }: ReadOnly<Slot>): ReadonlyArray<string> => {
  const names = new Map<string, string>()
  for (const { name, author, ballot, votes } of nodes.values()) {
    for (const [l, it] of decided.entries()) {
      const counts = it !== undefined && isSame(it, ballot) && ((votes >>> l) & 1) === 1
      if (counts) names.set(`${l}/${author}`, name)
    }
  }
  return [...new Set(names.values())]
}
