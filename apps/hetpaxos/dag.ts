/**
 * Evaluates the definitions of Heterogeneous Paxos incrementally, over the DAG of messages.
 *
 * Each message references what its author has received since its previous message, so the DAG
 * proves what every author knew. A promise ("1b") answers a proposal, and a vote ("2a") follows a
 * quorum of promises. definitions.ts evaluates each predicate over a message's entire causal past.
 * This file instead summarizes that past in a {@link Vertex}, which it derives once from the direct
 * references, so that the cost of a message does not grow with the history.
 *
 * Acceptors and learners are identified by their index in the learner graph. An acceptor's "chain"
 * is the sequence of its own messages, each of which references the previous one.
 *
 * @source Sheff et al., Heterogeneous Paxos, OPODIS 2020. Terms in quotes are the paper's.
 */
import { type Bits, containsSet, hasBit, intersectsAll, type LearnerGraph } from "./learnerGraph.ts"

/** Ballots are ordered by number and then by value, so each ballot has exactly one value. */
export interface Ballot {
  readonly number: number
  readonly value: string
}
export const isAbove = (a: Ballot, b: Ballot): boolean =>
  a.number === b.number ? a.value > b.value : a.number > b.number
export const isSameBallot = (a: Ballot, b: Ballot): boolean =>
  a.number === b.number && a.value === b.value

export interface Message {
  readonly name: string
  /** The acceptor's rank. */
  readonly author: number
  /** The names (hashes) of the messages that this message references. */
  readonly refs: ReadonlyArray<string>
  /** The ballot of the proposal that a promise answers. A vote has none. */
  readonly promisedBallot?: Ballot | undefined
}

/** The summary of a vote that later vertices carry. */
interface Vote {
  readonly ballot: Ballot
  /** The depth of the vote's message in its author's chain. */
  readonly depth: number
}
/** The highest vote in a set, and the highest vote with a different value. */
export interface HighestVotes {
  readonly first?: Vote
  readonly second?: Vote | undefined
}

/** A message and its derived facts. A message "knows" itself and everything in its causal past. */
export interface Vertex {
  readonly name: string
  readonly author: number
  /** The message's position in its author's chain of messages, starting at 1. */
  readonly depth: number
  /**
   * For each acceptor, the name of its latest message in the causal past. The entry is `undefined`
   * if the acceptor has no message there or is in `caught`.
   */
  readonly heads: ReadonlyArray<string | undefined>
  /** The acceptors that provably equivocated, by sending two causally unrelated messages. */
  readonly caught: Bits
  /** The highest known ballot. */
  readonly ballot: Ballot
  /** The learners for which the author's promise in this ballot is "fresh". */
  readonly fresh: Bits
  /** The learners for which this message is a vote. The set is empty for a promise. */
  readonly votes: Bits
  /** The learners for which the author has voted in this ballot so far. */
  readonly served: Bits
  /** The highest known votes for each learner. */
  readonly highest: ReadonlyArray<HighestVotes>
  /** The author's own highest votes for each learner. */
  readonly own: ReadonlyArray<HighestVotes>
}

/** The well-formed messages, keyed by name. */
export type Dag = ReadonlyMap<string, Vertex>

/** Returns the summary that results from adding a vote. */
export const addVote = (highest: HighestVotes, vote: Vote | undefined): HighestVotes => {
  const { first, second } = highest
  if (vote === undefined) return highest
  if (first === undefined) return { first: vote }
  const differs = vote.ballot.value !== first.ballot.value
  if (isAbove(vote.ballot, first.ballot)) return { first: vote, second: differs ? first : second }
  const isSecond = second === undefined || isAbove(vote.ballot, second.ballot)
  return differs && isSecond ? { first, second: vote } : highest
}

const selectBits = (size: number, isIn: (rank: number) => boolean): Bits => {
  let set = 0
  for (let rank = 0; rank < size; rank++) if (isIn(rank)) set |= 1 << rank
  return set
}

/** Returns the latest message by `author` that `node` knows. */
const getLatest = (nodes: Dag, node: Vertex, author: number): Vertex | undefined =>
  node.author === author ? node : nodes.get(node.heads[author] ?? "")

/** Returns true if `node` is or follows `earlier` in the same author's chain. */
const descendsFrom = (nodes: Dag, node: Vertex, earlier: Vertex): boolean => {
  let current: Vertex | undefined = node
  while (current !== undefined && current.depth > earlier.depth)
    current = nodes.get(current.heads[current.author] ?? "")
  return current?.name === earlier.name
}

/** What an author knew when it sent a message. */
interface Past extends Pick<Vertex, "ballot" | "caught" | "highest"> {
  /** Each acceptor's latest message, as in {@link Vertex.heads}. */
  readonly last: ReadonlyArray<Vertex | undefined>
}

const computePast = (
  { acceptors, learners }: LearnerGraph,
  nodes: Dag,
  refs: ReadonlyArray<Vertex>
): Past => {
  let ballot: Ballot = { number: -1, value: "" }
  let caught = 0
  for (const ref of refs) {
    if (isAbove(ref.ballot, ballot)) ballot = ref.ballot
    caught |= ref.caught
  }
  const last = acceptors.map((_, author) => {
    let last: Vertex | undefined
    for (const ref of refs) {
      const known = getLatest(nodes, ref, author)
      if (known === undefined) continue
      if (last === undefined || descendsFrom(nodes, known, last)) last = known
      else if (!descendsFrom(nodes, last, known)) caught |= 1 << author
    }
    return hasBit(caught, author) ? undefined : last
  })
  const highest = learners.map((_, l) =>
    refs.reduce<HighestVotes>((all, ref) => {
      const { first, second } = ref.highest[l]!
      return addVote(addVote(all, first), second)
    }, {})
  )
  return { ballot, caught, last, highest }
}

/**
 * Checks that a message is "WellFormed". Returns its vertex, or the reason that no correct acceptor
 * would send it.
 *
 * The rules differ from the paper in three ways:
 * - An acceptor that is caught in a message's past does not count toward any quorum there. This
 *   excludes only Byzantine acceptors.
 * - One vote serves every learner for which it is valid, so a single message suffices.
 * - An acceptor votes at most once per ballot for each learner.
 *
 * @param nodes the DAG, which must already contain the message's well-formed references
 */
export const derive = (
  graph: LearnerGraph,
  nodes: Dag,
  { name, author, refs, promisedBallot }: Message
): Vertex | string => {
  const parents = refs.flatMap((ref) => nodes.get(ref) ?? [])
  if (parents.length < refs.length) return "references an invalid message"
  const past = computePast(graph, nodes, parents)
  const { caught, highest } = past
  if (hasBit(caught, author)) return "referenced messages prove that the author is Byzantine"
  const previous = past.last[author]
  const depth = (previous?.depth ?? 0) + 1
  const own = previous?.own ?? graph.learners.map(() => ({}))
  const heads = past.last.map((last) => last?.name)
  const node = { name, author, depth, heads, caught, highest, own }
  if (promisedBallot !== undefined) {
    if (!isAbove(promisedBallot, past.ballot))
      return "author had already seen an equal or higher ballot"
    const fresh = getFreshLearners(graph, nodes, past, { author, own, value: promisedBallot.value })
    return { ...node, ballot: promisedBallot, fresh, votes: 0, served: 0 }
  }
  const { ballot } = past
  if (previous === undefined || !isSameBallot(previous.ballot, ballot))
    return "author has not promised in this ballot"
  const votes = getPromisedLearners(graph, past, previous) & ~previous.served
  if (votes === 0) return "no quorum of promises, or author has already voted"
  const add = (all: HighestVotes, l: number): HighestVotes =>
    hasBit(votes, l) ? addVote(all, { ballot, depth }) : all
  return {
    ...node,
    ballot,
    fresh: previous.fresh,
    votes,
    served: previous.served | votes,
    highest: highest.map(add),
    own: own.map(add)
  }
}

/** Returns the learners that have a quorum of fresh promises, and a fresh promise by the author. */
const getPromisedLearners = (
  { learners, quorums }: LearnerGraph,
  past: Past,
  previous: Vertex
): Bits =>
  selectBits(learners.length, (l) => {
    const promised = selectBits(past.last.length, (rank) => {
      const last = past.last[rank]
      return last !== undefined && isSameBallot(last.ballot, past.ballot) && hasBit(last.fresh, l)
    })
    return hasBit(previous.fresh, l) && containsSet(quorums[l]!, promised)
  })

interface PromiseInfo {
  readonly author: number
  readonly own: ReadonlyArray<HighestVotes>
  readonly value: string
}

/**
 * Returns the learners for which a promise is "fresh", meaning that it counts toward their quorums.
 * Suppose that the author has voted for a different value for learner b. Learner b may have decided
 * that value, so the promise is not fresh for any learner that must agree with b. That restriction
 * ends once the vote is buried; see {@link isBuried}.
 */
const getFreshLearners = (
  graph: LearnerGraph,
  nodes: Dag,
  past: Past,
  { author, own, value }: PromiseInfo
): Bits => {
  const { learners, trust } = graph
  const withUnburiedVote = selectBits(learners.length, (l) => {
    const { first, second } = own[l]!
    // Checking the latest conflicting vote suffices, since burying it buries all earlier ones.
    const vote = first?.ballot.value === value ? second : first
    return vote !== undefined && !isBuried(graph, nodes, past, { author, vote, l })
  })
  const connected = (a: number, b: number): boolean => !intersectsAll(trust[a]![b]!, past.caught)
  return selectBits(
    learners.length,
    (a) => !learners.some((_, b) => hasBit(withUnburiedVote, b) && connected(a, b))
  )
}

interface LearnerVote {
  readonly author: number
  readonly vote: Vote
  readonly l: number
}

/**
 * "Buried": a quorum of learner `l` knows both the vote and a higher vote for `l` with a different
 * value. A buried vote can no longer contribute to a decision.
 */
const isBuried = (
  graph: LearnerGraph,
  nodes: Dag,
  past: Past,
  { author, vote, l }: LearnerVote
): boolean => {
  const isHigher = (other: Vote | undefined): boolean =>
    other !== undefined &&
    other.ballot.value !== vote.ballot.value &&
    isAbove(other.ballot, vote.ballot)
  const knowsHigher = ({ highest }: Pick<Vertex, "highest">): boolean =>
    isHigher(highest[l]!.first) || isHigher(highest[l]!.second)
  const witnesses = selectBits(graph.acceptors.length, (rank) => {
    if (rank === author) return knowsHigher(past)
    const last = past.last[rank]
    const known = nodes.get(last?.heads[author] ?? "")
    return last !== undefined && (known?.depth ?? 0) >= vote.depth && knowsHigher(last)
  })
  return containsSet(graph.quorums[l]!, witnesses)
}
