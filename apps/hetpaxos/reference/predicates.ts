/**
 * The predicates of Heterogeneous Paxos, as the Rust reference implementation evaluates them. Terms
 * in quotes come from Sheff, Wang, van Renesse and Myers, "Heterogeneous Paxos", OPODIS 2020.
 *
 * Where the reference implementation differs from the paper, this file follows the implementation.
 * If two nodes disagreed on whether a message is well-formed, one would wait indefinitely for a
 * message that the other has dropped. Each difference is marked "Departure".
 */
import type { Ballot } from "./message.ts"

/**
 * A list of sets of acceptors, each of which also stands for all of its supersets. An acceptor is
 * identified by its rank.
 */
export type Sets = ReadonlyArray<ReadonlySet<number>>

export interface Learner {
  readonly quorums: Sets
  /** The safe sets shared with each learner. Two learners agree while any one set is correct. */
  readonly agrees: ReadonlyMap<string, Sets>
}
export type Learners = ReadonlyMap<string, Learner>

/** The facts that are derived from a message and its causal past. */
export interface Facts {
  /** The signer's rank. A proposal is unsigned. */
  readonly signer?: number
  /** The highest ballot in the causal past: "b(x)" and "V(x)". */
  readonly ballot: Ballot
  /** The causal past: "Tran(x)", excluding the message itself. */
  readonly past: ReadonlySet<KnownMessage>
  /** The acceptors that have provably equivocated: "Caught(x)". */
  readonly caught: ReadonlySet<number>
  /** The learners for which the message is a "fresh" "1b". */
  readonly freshFor: ReadonlySet<string>
  /** The fresh "1b" messages of this ballot for each learner: "q(x)". */
  readonly promises: ReadonlyMap<string, ReadonlySet<KnownMessage>>
  /**
   * The message is a "2a" for these learners. Departure: in the paper a 2a is for one learner, and
   * no message is both a 1b and a 2a.
   */
  readonly votesFor: ReadonlySet<string>
}

/** A message whose entire causal past has arrived, together with its derived facts. */
export interface KnownMessage extends Facts {
  readonly hash: string
}

const NONE: ReadonlySet<never> = new Set()
export const makeProposalFacts = (ballot: Ballot): Facts => ({
  ballot,
  past: NONE,
  caught: NONE,
  freshFor: NONE,
  promises: new Map(),
  votesFor: NONE
})

/** Returns the facts of a message with these references, or `undefined` if it is ill-formed. */
export const deriveFacts = (
  learners: Learners,
  signer: number,
  refs: ReadonlySet<KnownMessage>
): Facts | undefined => {
  const past = new Set(refs)
  for (const ref of refs) for (const other of ref.past) past.add(other)
  const proposal = findHighestProposal(past)
  if (proposal === undefined) return undefined
  const { ballot } = proposal

  const promises = new Map<string, ReadonlySet<KnownMessage>>()
  const votesFor = new Set<string>()
  for (const [name, { quorums }] of learners) {
    const fresh = filterSet(past, (one) => one.freshFor.has(name) && one.ballot.key === ballot.key)
    promises.set(name, fresh)
    // Departure: in the paper a 2a also needs a fresh 1b of its own signer.
    if (containsAny(quorums, getSigners(fresh))) votesFor.add(name)
  }
  // Departure: in the paper, a 1b's past may contain no other message of its ballot.
  const is1b = refs.has(proposal)
  if (!is1b && votesFor.size === 0) return undefined
  const facts = { signer, ballot, past, caught: findCaught(refs, past), promises, votesFor }
  if (isRepeatedVote(facts)) return undefined
  return { ...facts, freshFor: is1b ? getFreshLearners(learners, facts) : NONE }
}

type SignedFacts = Omit<Facts, "freshFor"> & { readonly signer: number }

const filterSet = (
  messages: ReadonlySet<KnownMessage>,
  test: (one: KnownMessage) => boolean
): ReadonlySet<KnownMessage> => new Set([...messages].filter(test))

const getSigners = (messages: Iterable<KnownMessage>): ReadonlySet<number> => {
  const signers = new Set<number>()
  for (const { signer } of messages) if (signer !== undefined) signers.add(signer)
  return signers
}

const containsAny = (sets: Sets, acceptors: ReadonlySet<number>): boolean =>
  sets.some((set) => set.isSubsetOf(acceptors))

/** "Get1a(x)" */
const findHighestProposal = (past: Iterable<KnownMessage>): KnownMessage | undefined => {
  let highest: KnownMessage | undefined
  for (const message of past) {
    if (message.signer !== undefined) continue
    if (highest === undefined || message.ballot.key > highest.ballot.key) highest = message
  }
  return highest
}

/**
 * Returns the acceptors that sent two causally unrelated messages. Departure: one of the two must
 * be a direct reference of this message or of a message in its past. The paper has no such
 * condition.
 */
const findCaught = (
  refs: ReadonlySet<KnownMessage>,
  past: ReadonlySet<KnownMessage>
): ReadonlySet<number> => {
  const caught = new Set<number>()
  for (const ref of refs) {
    for (const signer of ref.caught) caught.add(signer)
    if (ref.signer === undefined || caught.has(ref.signer)) continue
    for (const other of past) {
      if (other.signer !== ref.signer || other === ref) continue
      if (!ref.past.has(other) && !other.past.has(ref)) caught.add(ref.signer)
    }
  }
  return caught
}

/**
 * Departure: the paper has no such rule. An acceptor may send another 2a in the same ballot only if
 * it has received additional fresh 1b messages.
 */
const isRepeatedVote = ({ signer, ballot, past, promises }: SignedFacts): boolean =>
  [...past].some(
    (vote) =>
      vote.votesFor.size > 0 &&
      vote.signer === signer &&
      vote.ballot.key === ballot.key &&
      [...promises].every(([learner, fresh]) => fresh.isSubsetOf(vote.promises.get(learner)!))
  )

/** Returns the learners for which a 1b is "fresh": its signer has no conflicting unburied 2a. */
const getFreshLearners = (learners: Learners, message: SignedFacts): ReadonlySet<string> => {
  const { signer, ballot, past, caught } = message
  const votes = filterSet(past, (one) => one.signer === signer && one.ballot.value !== ballot.value)
  const fresh = new Set<string>()
  for (const [name, { agrees, quorums }] of learners) {
    // "Con". Departure: a learner without safe sets is connected to no learner, not even itself.
    const agreeing = new Set<string>()
    for (const [other, sets] of agrees) {
      if (sets.some((set) => set.isDisjointFrom(caught))) agreeing.add(other)
    }
    // Departure: the paper tests whether the 2a is buried for the learner that it was sent for. The
    // reference tests it for `name`, the learner whose freshness is being decided.
    const binds = (vote: KnownMessage): boolean =>
      !vote.votesFor.isDisjointFrom(agreeing) && !isBuried(vote, name, quorums, past)
    if (![...votes].some(binds)) fresh.add(name)
  }
  return fresh
}

/** "Buried": a quorum has seen the vote and a higher vote for the learner with another value. */
const isBuried = (
  vote: KnownMessage,
  learner: string,
  quorums: Sets,
  past: ReadonlySet<KnownMessage>
): boolean => {
  if (!vote.votesFor.has(learner)) return false
  const { key, value } = vote.ballot
  const higher = [...past].filter(
    ({ votesFor, ballot }) => votesFor.has(learner) && ballot.value !== value && ballot.key > key
  )
  const knows = (message: KnownMessage, other: KnownMessage): boolean =>
    message === other || message.past.has(other)
  const witnesses = filterSet(
    past,
    (one) => knows(one, vote) && higher.some((it) => knows(one, it))
  )
  return containsAny(quorums, getSigners(witnesses))
}

/** Returns the learners for which a quorum has voted in the ballot of this vote. */
export const getDecidedLearners = (
  learners: Learners,
  vote: KnownMessage,
  messages: Iterable<KnownMessage>
): ReadonlyArray<string> => {
  const inBallot = [...messages].filter(({ ballot }) => ballot.key === vote.ballot.key)
  return [...vote.votesFor].filter((name) =>
    containsAny(
      learners.get(name)!.quorums,
      getSigners(inBallot.filter((one) => one.votesFor.has(name)))
    )
  )
}
