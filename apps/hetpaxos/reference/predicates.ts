/**
 * This file derives facts from a message and from those that it names. The paper has the names in
 * quotation marks: Sheff, Wang, van Renesse and Myers, "Heterogeneous Paxos", OPODIS 2020.
 *
 * The reference differs from the paper in some places, and this file follows the reference. If two
 * nodes disagreed about a message, one would wait for ever for what the other has dropped. Each
 * comment that begins with "Departure" tells such a place.
 */
import type { Ballot } from "./message.ts"

/** Sets of acceptors, by rank. A larger set serves as well as one of these. */
export type Sets = ReadonlyArray<ReadonlySet<number>>

export interface Learner {
  readonly quorums: Sets
  /** By learner: the two agree while all acceptors of one of these sets are correct. */
  readonly agrees: ReadonlyMap<string, Sets>
}
export type Learners = ReadonlyMap<string, Learner>

/** The facts about a message. */
export interface Facts {
  /** The rank of the acceptor that signed it. A proposal has none. */
  readonly signer?: number
  /** The highest ballot that it knows: "b(x)" and "V(x)". */
  readonly ballot: Ballot
  /** All messages that it knows, without itself: "Tran(x)". */
  readonly past: ReadonlySet<KnownMessage>
  /** Acceptors that have contradicted themselves: "Caught(x)". */
  readonly caught: ReadonlySet<number>
  /** The message is a "1b" that lets these learners decide on its value: "fresh". */
  readonly freshFor: ReadonlySet<string>
  /** By learner, the fresh "1b" of its ballot: "q(x)". */
  readonly promises: ReadonlyMap<string, ReadonlySet<KnownMessage>>
  /**
   * The message is a "2a" for these learners. Departure: in the paper a 2a is for one learner, and
   * no message is both a 1b and a 2a.
   */
  readonly votesFor: ReadonlySet<string>
}

/** A message whose past is known, with what follows from it. */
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

/** Returns what follows if `signer` signs the names of these messages; nothing if it may not. */
export const deriveFacts = (
  learners: Learners,
  signer: number,
  named: ReadonlySet<KnownMessage>
): Facts | undefined => {
  const past = new Set(named)
  for (const one of named) for (const other of one.past) past.add(other)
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
  // Departure: in the paper a 1b may know no other message of its ballot.
  const is1b = named.has(proposal)
  if (!is1b && votesFor.size === 0) return undefined
  const known = { signer, ballot, past, caught: findCaught(named, past), promises, votesFor }
  if (isRepeatedVote(known)) return undefined
  return { ...known, freshFor: is1b ? getFreshLearners(learners, known) : NONE }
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
  for (const one of past) {
    if (one.signer !== undefined) continue
    if (highest === undefined || one.ballot.key > highest.ballot.key) highest = one
  }
  return highest
}

/**
 * Returns the acceptors with two messages of which neither knows the other. Departure: one of the
 * two must be named directly, here or in the past. The paper has no such condition.
 */
const findCaught = (
  named: ReadonlySet<KnownMessage>,
  past: ReadonlySet<KnownMessage>
): ReadonlySet<number> => {
  const caught = new Set<number>()
  for (const one of named) {
    for (const signer of one.caught) caught.add(signer)
    if (one.signer === undefined || caught.has(one.signer)) continue
    for (const other of past) {
      if (other.signer !== one.signer || other === one) continue
      if (!one.past.has(other) && !other.past.has(one)) caught.add(one.signer)
    }
  }
  return caught
}

/**
 * Departure: not in the paper. An acceptor may send another 2a in a ballot only if it has learned
 * of more fresh 1b.
 */
const isRepeatedVote = ({ signer, ballot, past, promises }: SignedFacts): boolean =>
  [...past].some(
    (vote) =>
      vote.votesFor.size > 0 &&
      vote.signer === signer &&
      vote.ballot.key === ballot.key &&
      [...promises].every(([learner, fresh]) => fresh.isSubsetOf(vote.promises.get(learner)!))
  )

/** "fresh": no older 2a of the signer keeps the learner from the value. */
const getFreshLearners = (learners: Learners, message: SignedFacts): ReadonlySet<string> => {
  const { signer, ballot, past, caught } = message
  const votes = filterSet(past, (one) => one.signer === signer && one.ballot.value !== ballot.value)
  const fresh = new Set<string>()
  for (const [name, { agrees, quorums }] of learners) {
    // "Con". Departure: without a listed set no two learners agree, nor does one with itself.
    const agreeing = new Set<string>()
    for (const [other, sets] of agrees) {
      if (sets.some((set) => set.isDisjointFrom(caught))) agreeing.add(other)
    }
    // Departure: in the paper the 2a must be buried for its own learner, not for this one.
    const binds = (vote: KnownMessage): boolean =>
      !vote.votesFor.isDisjointFrom(agreeing) && !isBuried(vote, name, quorums, past)
    if (![...votes].some(binds)) fresh.add(name)
  }
  return fresh
}

/** "Buried": a quorum knows the vote, and a higher one of the learner for another value. */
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
  const knows = (one: KnownMessage, other: KnownMessage): boolean =>
    one === other || one.past.has(other)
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
  const same = [...messages].filter(({ ballot }) => ballot.key === vote.ballot.key)
  return [...vote.votesFor].filter((name) =>
    containsAny(
      learners.get(name)!.quorums,
      getSigners(same.filter((one) => one.votesFor.has(name)))
    )
  )
}
