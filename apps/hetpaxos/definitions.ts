/**
 * The definitions of the paper, over the whole past of a message. Begin here: an acceptor answers
 * a proposal (1a) with a promise (1b), and sends a vote (2a), each as soon as `defineMessage`
 * returns it. A learner decides once a quorum has voted for it in one ballot. That is the whole
 * protocol.
 *
 * It differs from the paper in three points. An author that is caught counts for nothing. A vote
 * counts for all learners for which it can, and an author votes once in a ballot for each of them.
 *
 * A node runs dag.ts, which finds the same from the messages that a message names directly. The
 * tests compare both.
 * @source Sheff, Wang, van Renesse, Myers, Heterogeneous Paxos, OPODIS 2020
 */
import { type Ballot, isAbove, isSameBallot } from "./dag.ts"
import { type Bits, containsSet, hasBit, intersectsAll, type LearnerGraph } from "./learnerGraph.ts"

export interface SpecMessage {
  readonly author: number
  /** The proposal that a promise answers. Absent: a vote. */
  readonly promisedBallot: Ballot | undefined
  /** Tran(x): the message, and all that it names, directly or not. */
  readonly tran: ReadonlySet<SpecMessage>
  readonly ballot: Ballot
  readonly caught: Bits
  /** A promise is fresh for these learners. */
  readonly fresh: Bits
  /** A vote counts for these learners. */
  readonly votes: Bits
}

/** The past of a new message. */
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

/** Caught: authors of two messages, neither of which is in the other's past. They are faulty. */
const findCaught = (all: ReadonlyArray<SpecMessage>): Bits => {
  const unaware = (m: SpecMessage, n: SpecMessage): boolean => !m.tran.has(n) && !n.tran.has(m)
  return getAuthors(all.filter((m) => all.some((n) => n.author === m.author && unaware(m, n))))
}

/**
 * Connected: the learners may still have to agree. One of the sets that both trust has no fault.
 */
const isConnected = ({ graph, caught }: Past, a: number, b: number): boolean =>
  !intersectsAll(graph.trust[a]![b]!, caught)

/** Buried: a quorum of learner `l` knows the vote, and a higher vote for `l` with another value. */
const isBuried = ({ graph, author, all, caught }: Past, vote: SpecMessage, l: number): boolean => {
  const knows = (messages: ReadonlyArray<SpecMessage>): boolean =>
    messages.includes(vote) &&
    messages.some(
      ({ votes, ballot }) =>
        hasBit(votes, l) && ballot.value !== vote.ballot.value && isAbove(ballot, vote.ballot)
    )
  const witnesses = all.filter((m) => !hasBit(caught, m.author) && knows([...m.tran]))
  const itself = knows(all) ? 1 << author : 0
  return containsSet(graph.quorums[l]!, getAuthors(witnesses) | itself)
}

/**
 * Fresh: the promise counts for learner `a`. An earlier vote of its author for another value
 * prevents this if it counts for a learner connected with `a`, until it is buried.
 */
const isFresh = (past: Past, a: number, { value }: Ballot): boolean => {
  const own = past.all.filter((m) => m.author === past.author && m.ballot.value !== value)
  return own.every((vote) =>
    past.graph.learners.every(
      (_, l) => !hasBit(vote.votes, l) || !isConnected(past, a, l) || isBuried(past, vote, l)
    )
  )
}

/**
 * A vote counts for a learner if one of its quorums has made fresh promises in this ballot: q(x) in
 * the paper. The voter must be among them.
 */
const isValidVote = ({ graph, author, all, caught }: Past, l: number, ballot: Ballot): boolean => {
  const inBallot = all.filter((m) => isSameBallot(m.ballot, ballot))
  const promises = inBallot.filter((m) => hasBit(m.fresh, l) && !hasBit(caught, m.author))
  const promised = getAuthors(promises)
  const isRepeated = inBallot.some((m) => m.author === author && hasBit(m.votes, l))
  return !isRepeated && hasBit(promised, author) && containsSet(graph.quorums[l]!, promised)
}

/**
 * WellFormed: returns the message that names `parents`, or nothing if no correct acceptor sends it.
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
