/**
 * This file derives facts from a message and those that it names. Each acceptor names what it has
 * received since its last message, so a message proves what its author knew.
 *
 * Two kinds matter here. A promise ("1b") answers a proposal. A vote ("2a") follows promises of a
 * quorum. All facts about a message are derived once, from the messages that it names directly. So
 * a message costs the same, however long the history is.
 * @source Sheff et al., Heterogeneous Paxos, OPODIS 2020. Names in quotes are the paper's.
 */
import { type Bits, has, isAmong, type LearnerGraph, meetsAll } from "./learnerGraph.ts"

/** Ballots are ordered by number, then by value. So a ballot has one value. */
export interface Ballot {
  readonly number: number
  readonly value: string
}
export const isAbove = (a: Ballot, b: Ballot): boolean =>
  a.number === b.number ? a.value > b.value : a.number > b.number
export const isSame = (a: Ballot, b: Ballot): boolean =>
  a.number === b.number && a.value === b.value

export interface Message {
  readonly name: string
  /** The acceptor's rank. */
  readonly author: number
  /** The messages that it names. */
  readonly refs: ReadonlyArray<string>
  /** Only a promise has it: the proposal that it answers. */
  readonly answers?: Ballot | undefined
}

/** A vote as others remember it. */
interface Vote {
  readonly ballot: Ballot
  /** The depth of its message. */
  readonly depth: number
}
/** The highest of some votes, and the highest one with another value. */
export interface Highest {
  readonly first?: Vote
  readonly second?: Vote | undefined
}

/** A message with all that follows from it. "Known" means: in its past, or the message itself. */
export interface Node {
  readonly name: string
  readonly author: number
  /** How many messages of its author are known. */
  readonly depth: number
  /**
   * By acceptor: the name of its last message before this one. Nothing for acceptors that are
   * caught.
   */
  readonly heads: ReadonlyArray<string | undefined>
  /** Acceptors that sent two messages of which neither knew the other. That proves a fault. */
  readonly caught: Bits
  /** The highest ballot that is known. */
  readonly ballot: Ballot
  /** Learners for whom the author's promise in this ballot counts ("fresh"). */
  readonly fresh: Bits
  /** Learners for whom this message is a vote. A promise is a vote for nobody. */
  readonly votes: Bits
  /** Learners for whom the author has voted in this ballot. */
  readonly served: Bits
  /** By learner: the votes that are known. */
  readonly highest: ReadonlyArray<Highest>
  /** By learner: the author's own votes. */
  readonly own: ReadonlyArray<Highest>
}

/** By name. */
export type Nodes = ReadonlyMap<string, Node>

/** Adds a vote to those that are remembered. */
export const raise = (highest: Highest, vote: Vote | undefined): Highest => {
  const { first, second } = highest
  if (vote === undefined) return highest
  if (first === undefined) return { first: vote }
  const differs = vote.ballot.value !== first.ballot.value
  if (isAbove(vote.ballot, first.ballot)) return { first: vote, second: differs ? first : second }
  const isSecond = second === undefined || isAbove(vote.ballot, second.ballot)
  return differs && isSecond ? { first, second: vote } : highest
}

const setOf = (size: number, isIn: (rank: number) => boolean): Bits => {
  let set = 0
  for (let rank = 0; rank < size; rank++) if (isIn(rank)) set |= 1 << rank
  return set
}

/** Returns the last message of an acceptor that `node` knows. */
const lastOf = (nodes: Nodes, node: Node, author: number): Node | undefined =>
  node.author === author ? node : nodes.get(node.heads[author] ?? "")

/** True if `node` knows `earlier`, a message of the same author. It may be the same message. */
const follows = (nodes: Nodes, node: Node, earlier: Node): boolean => {
  let at: Node | undefined = node
  while (at !== undefined && at.depth > earlier.depth) at = nodes.get(at.heads[at.author] ?? "")
  return at?.name === earlier.name
}

/** The knowledge of an author when it sent a message. */
interface Past extends Pick<Node, "ballot" | "caught" | "highest"> {
  /** By acceptor, as in a node. */
  readonly last: ReadonlyArray<Node | undefined>
}

const pastOf = (
  { acceptors, learners }: LearnerGraph,
  nodes: Nodes,
  refs: ReadonlyArray<Node>
): Past => {
  let ballot: Ballot = { number: -1, value: "" }
  let caught = 0
  for (const ref of refs) {
    if (isAbove(ref.ballot, ballot)) ballot = ref.ballot
    caught |= ref.caught
  }
  const last = acceptors.map((_, author) => {
    let last: Node | undefined
    for (const ref of refs) {
      const known = lastOf(nodes, ref, author)
      if (known === undefined) continue
      if (last === undefined || follows(nodes, known, last)) last = known
      else if (!follows(nodes, last, known)) caught |= 1 << author
    }
    return has(caught, author) ? undefined : last
  })
  const highest = learners.map((_, l) =>
    refs.reduce<Highest>((all, ref) => {
      const { first, second } = ref.highest[l]!
      return raise(raise(all, first), second)
    }, {})
  )
  return { ballot, caught, last, highest }
}

/**
 * Returns the message with all that follows from it, or why no correct acceptor sends it.
 *
 * This differs from the paper in three points. An acceptor that is caught in the past of a message
 * counts for nothing there, which leaves out messages of Byzantine acceptors only. A message is a
 * vote for all learners that it can be a vote for, so that one is enough. And an acceptor votes
 * once in a ballot for each learner.
 * @param nodes among them all that it names
 */
export const derive = (
  graph: LearnerGraph,
  nodes: Nodes,
  { name, author, refs, answers }: Message
): Node | string => {
  const named = refs.flatMap((ref) => nodes.get(ref) ?? [])
  if (named.length < refs.length) return "it names a message that no correct acceptor sends"
  const past = pastOf(graph, nodes, named)
  const { caught, highest } = past
  if (has(caught, author)) return "the messages that it names prove its author faulty"
  const before = past.last[author]
  const depth = (before?.depth ?? 0) + 1
  const own = before?.own ?? graph.learners.map(() => ({}))
  const heads = past.last.map((last) => last?.name)
  const node = { name, author, depth, heads, caught, highest, own }
  if (answers !== undefined) {
    if (!isAbove(answers, past.ballot)) return "its author knew a ballot as high as this one"
    const fresh = freshFor(graph, nodes, past, { author, own, value: answers.value })
    return { ...node, ballot: answers, fresh, votes: 0, served: 0 }
  }
  const { ballot } = past
  if (before === undefined || !isSame(before.ballot, ballot))
    return "its author has promised nothing in this ballot"
  const votes = promisedFor(graph, past, before) & ~before.served
  if (votes === 0) return "no quorum has promised, or its author has voted already"
  const add = (all: Highest, l: number): Highest =>
    has(votes, l) ? raise(all, { ballot, depth }) : all
  return {
    ...node,
    ballot,
    fresh: before.fresh,
    votes,
    served: before.served | votes,
    highest: highest.map(add),
    own: own.map(add)
  }
}

/** Returns the learners with a quorum of promises that count for them, the author's among them. */
const promisedFor = ({ learners, quorums }: LearnerGraph, past: Past, before: Node): Bits =>
  setOf(learners.length, (l) => {
    const promised = setOf(past.last.length, (rank) => {
      const last = past.last[rank]
      return last !== undefined && isSame(last.ballot, past.ballot) && has(last.fresh, l)
    })
    return has(before.fresh, l) && isAmong(quorums[l]!, promised)
  })

interface Promised {
  readonly author: number
  readonly own: ReadonlyArray<Highest>
  readonly value: string
}

/**
 * Returns the learners for whom a promise counts. An acceptor that has voted for another value does
 * not help a learner, nor any learner that is connected with that one, until the vote is buried.
 */
const freshFor = (
  graph: LearnerGraph,
  nodes: Nodes,
  past: Past,
  { author, own, value }: Promised
): Bits => {
  const { learners, trust } = graph
  const bound = setOf(learners.length, (l) => {
    const { first, second } = own[l]!
    // Whatever buries the last vote for another value buries those before it.
    const vote = first?.ballot.value === value ? second : first
    return vote !== undefined && !isBuried(graph, nodes, past, { author, vote, l })
  })
  const connected = (a: number, b: number): boolean => !meetsAll(trust[a]![b]!, past.caught)
  return setOf(learners.length, (a) => !learners.some((_, b) => has(bound, b) && connected(a, b)))
}

interface VoteFor {
  readonly author: number
  readonly vote: Vote
  readonly l: number
}

/**
 * "Buried": a quorum of learner `l` knows the vote, and a higher one for `l` with another value.
 * Then the vote can no longer be a part of a decision.
 */
const isBuried = (
  graph: LearnerGraph,
  nodes: Nodes,
  past: Past,
  { author, vote, l }: VoteFor
): boolean => {
  const isHigher = (other: Vote | undefined): boolean =>
    other !== undefined &&
    other.ballot.value !== vote.ballot.value &&
    isAbove(other.ballot, vote.ballot)
  const knowsHigher = ({ highest }: Pick<Node, "highest">): boolean =>
    isHigher(highest[l]!.first) || isHigher(highest[l]!.second)
  const witnesses = setOf(graph.acceptors.length, (rank) => {
    if (rank === author) return knowsHigher(past)
    const last = past.last[rank]
    const known = nodes.get(last?.heads[author] ?? "")
    return last !== undefined && (known?.depth ?? 0) >= vote.depth && knowsHigher(last)
  })
  return isAmong(graph.quorums[l]!, witnesses)
}
