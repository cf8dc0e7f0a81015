/**
 * The paper's definitions as an executable specification. Read this file first.
 *
 * An acceptor answers a proposal (1a) with a promise (1b), and later sends a vote (2a). It sends
 * each message as soon as `defineMessage` finds it well-formed. A learner decides once one of its
 * quorums has voted in the same ballot. That is the entire protocol.
 *
 * The definitions differ from the paper in three ways:
 * - An acceptor that is caught equivocating does not count toward any quorum.
 * - One vote serves every learner for which it is valid.
 * - An acceptor votes at most once per ballot for each learner.
 *
 * These definitions examine a message's entire causal past. Nodes run dag.ts instead, which derives
 * the same facts from direct references alone. The tests check that the two files agree.
 *
 * @source Sheff, Wang, van Renesse, Myers, Heterogeneous Paxos, OPODIS 2020
 */
import { type Ballot, isAbove, isSameBallot } from "./dag.ts"
import { type Bits, containsSet, hasBit, intersectsAll, type LearnerGraph } from "./learnerGraph.ts"

export interface SpecMessage {
  readonly author: number
  /** The ballot of the proposal that a promise answers, or `undefined` for a vote. */
  readonly promisedBallot: Ballot | undefined
  /** Tran(x): the message itself and everything that it transitively references. */
  readonly tran: ReadonlySet<SpecMessage>
  readonly ballot: Ballot
  readonly caught: Bits
  /** The learners for which a promise is fresh. */
  readonly fresh: Bits
  /** The learners for which a vote counts. */
  readonly votes: Bits
}

/** The causal past of a new message. */
interface Past {
  readonly graph: LearnerGraph
  readonly author: number
  readonly all: ReadonlyArray<SpecMessage>
  readonly caught: Bits
}

const toBits = (ranks: Iterable<number>): Bits => {
  let set = 0
  for (const rank of ranks) set |= 1 << rank
  return set
}
const getAuthors = (messages: ReadonlyArray<SpecMessage>): Bits =>
  toBits(messages.map(({ author }) => author))

/** Caught: the acceptors that equivocated, by sending two messages that are causally unrelated. */
const findCaught = (all: ReadonlyArray<SpecMessage>): Bits => {
  const areConcurrent = (m: SpecMessage, n: SpecMessage): boolean =>
    !m.tran.has(n) && !n.tran.has(m)
  return getAuthors(
    all.filter((m) => all.some((n) => n.author === m.author && areConcurrent(m, n)))
  )
}

/**
 * Connected: learners `a` and `b` may still be required to agree. They must agree while all
 * acceptors in one of their safe sets are correct, and at least one of those sets contains no
 * caught acceptor.
 */
const isConnected = ({ graph, caught }: Past, a: number, b: number): boolean =>
  !intersectsAll(graph.trust[a]![b]!, caught)

/**
 * Buried: a quorum of learner `l` has seen both the vote and a higher vote for `l` with a different
 * value.
 */
const isBuried = ({ graph, author, all, caught }: Past, vote: SpecMessage, l: number): boolean => {
  const knows = (messages: ReadonlyArray<SpecMessage>): boolean =>
    messages.includes(vote) &&
    messages.some(
      ({ votes, ballot }) =>
        hasBit(votes, l) && ballot.value !== vote.ballot.value && isAbove(ballot, vote.ballot)
    )
  const witnesses = all.filter((m) => !hasBit(caught, m.author) && knows([...m.tran]))
  const authorAsWitness = knows(all) ? 1 << author : 0
  return containsSet(graph.quorums[l]!, getAuthors(witnesses) | authorAsWitness)
}

/**
 * Fresh: a promise counts for learner `a` unless its author has cast an unburied vote for a
 * different value, for a learner that is connected to `a`.
 */
const isFresh = (past: Past, a: number, { value }: Ballot): boolean => {
  const conflicting = past.all.filter((m) => m.author === past.author && m.ballot.value !== value)
  return conflicting.every((vote) =>
    past.graph.learners.every(
      (_, l) => !hasBit(vote.votes, l) || !isConnected(past, a, l) || isBuried(past, vote, l)
    )
  )
}

/**
 * A vote counts for a learner if one of the learner's quorums has made fresh promises in this
 * ballot, which is q(x) in the paper. The voter must have made such a promise itself.
 */
const isValidVote = ({ graph, author, all, caught }: Past, l: number, ballot: Ballot): boolean => {
  const inBallot = all.filter((m) => isSameBallot(m.ballot, ballot))
  const promises = inBallot.filter((m) => hasBit(m.fresh, l) && !hasBit(caught, m.author))
  const promised = getAuthors(promises)
  const isRepeated = inBallot.some((m) => m.author === author && hasBit(m.votes, l))
  return !isRepeated && hasBit(promised, author) && containsSet(graph.quorums[l]!, promised)
}

/**
 * WellFormed: returns the message that references `refs`, or `undefined` if no correct acceptor
 * would send it.
 */
export const defineMessage = (
  graph: LearnerGraph,
  { author, promisedBallot }: Pick<SpecMessage, "author" | "promisedBallot">,
  refs: ReadonlyArray<SpecMessage>
): SpecMessage | undefined => {
  const tran = new Set(refs.flatMap((ref) => [...ref.tran]))
  const all = [...tran]
  const caught = findCaught(all)
  if (hasBit(caught, author)) return undefined
  const past = { graph, author, all, caught }
  const none = { number: -1, value: "" }
  const highest = all.reduce((top, m) => (isAbove(m.ballot, top) ? m.ballot : top), none)
  if (promisedBallot !== undefined && !isAbove(promisedBallot, highest)) return undefined
  const ballot = promisedBallot ?? highest
  const learners = graph.learners.map((_, l) => l)
  const isPromise = promisedBallot !== undefined
  const served = learners.filter((l) => (isPromise ? isFresh : isValidVote)(past, l, ballot))
  if (!isPromise && served.length === 0) return undefined
  const set = toBits(served)
  const defined: SpecMessage = {
    author,
    promisedBallot,
    tran,
    ballot,
    caught,
    fresh: isPromise ? set : 0,
    votes: isPromise ? 0 : set
  }
  tran.add(defined)
  return defined
}
