/**
 * Messages that name others of their instance by hash, in protocols whose messages form a graph.
 * The handler of a message runs once the protocol has all messages that it names.
 */
import { bytesEqual, joinPieces } from "../base/bytes.ts"
import { mark } from "../base/coverageMark.ts"
import { thrownText } from "../base/errorMessage.ts"
import type { TallyGroup } from "../quorum/tally.ts"
import { laneOfBytes } from "../wire/messages/laneKey.ts"
import type { PhaseMessage } from "../wire/messages/message.ts"
import { messagesIn, nameOf, type SignedMessage } from "../wire/messages/signedMessage.ts"
import { type Waiting, WaitingMessages } from "./earlyVotes.ts"
import type { NodeState } from "./engine.ts"
import type { ReceivedVote } from "./handlers/contexts.ts"
import type { Protocol } from "./handlers/registry.ts"
import type { Instance, KeptVote } from "./lanes.ts"
import type { PeerProgress, Wanted } from "./peerProgress.ts"

/** Most names in one request. */
const NAMES_MAX = 64
/** A node asks all other members, one at a tick. After that it asks again after so many ticks. */
const REST_TICKS = 8

/** A message that waits for the first one that it names and this node lacks. */
interface Naming {
  readonly received: ReceivedVote
  /** The names in the message, without the first ones, which the protocol has found. */
  readonly refs: ReadonlyArray<Uint8Array>
  /** The message's own name. Absent in a phase whose messages cannot be named. */
  readonly own: string | undefined
  readonly asked: number
  readonly askAtMs: number
}

/** Messages that wait for others. */
export class NamingMessages extends WaitingMessages<Naming> {
  /** Names of messages that wait here, and of those that were asked for since the last tick. */
  readonly expected = new Set<string>()
}

/** Returns false if the protocol has all messages that this one names. Otherwise it waits. */
export const waitsForNamed = (state: NodeState, received: ReceivedVote): boolean => {
  const { naming, system, limits, atMs } = state
  const { method, instance, rank, envelope } = received
  const refs = fromMissing(state, received, method.keyed.refs!(received.message))
  if (refs.length === 0) return false
  const [name, index] = [laneOfBytes(refs[0]!), instance.index]
  const isSecond = method.named && received.voteSet.tally.of(rank)?.envelope !== envelope
  if (isSecond && naming.at(name, index).some(({ message }) => isSame(message.received, received)))
    return true
  const own = method.named ? nameText(received) : undefined
  if (own !== undefined) naming.expected.add(own)
  // The lane bounds the number of first values. The second ones have shares of their own.
  const share = isSecond ? rank + system.size : rank
  const message = { received, refs, own, asked: 0, askAtMs: atMs + limits.tickMs }
  naming.add({ name, index, rank: share, bytes: envelope.body.length, message })
  if (isSecond) state.count("second_value_dropped", naming.overflow(share).length)
  // The messages that a new one names are on their way. Those of an older one may be lost.
  if (envelope.sequence === 0) {
    const names: Array<Uint8Array> = []
    addMissing(state, message, names)
    request(state, state.peer(envelope.relayedBy ?? system.member(rank)), instance, names)
  }
  return true
}

/**
 * The second value of an author in one place counts nowhere. Its handler runs if a message that
 * waits names it, because others may have built on it.
 * @returns the votes for the author's first value, or `undefined`
 */
export const secondValue = (
  state: NodeState,
  received: ReceivedVote
): TallyGroup<KeptVote> | undefined => {
  const { voteSet, rank, instance, envelope } = received
  const first = voteSet.tally.of(rank)
  if (state.naming.isEmpty || first === undefined || bytesEqual(first.body, envelope.body))
    return undefined
  if (state.naming.at(nameText(received), instance.index).length === 0) return undefined
  mark("named: a second value")
  // So an author that goes on is shut out.
  state.blame(state.system.member(rank), "equivocation")
  return voteSet.tally.groups.find(({ voters }) => voters.has(rank))
}

/** Runs the handlers that waited for this message, whose own handler has run. */
export const resumeNaming = (state: NodeState, received: ReceivedVote): void => {
  const { naming, complete } = state
  if (naming.isEmpty) return
  for (const entry of naming.takeAt(nameText(received), received.instance.index)) {
    const { message } = entry
    const refs = fromMissing(state, message.received, message.refs)
    if (refs.length === 0) complete.push(message.received)
    else naming.add({ ...entry, name: laneOfBytes(refs[0]!), message: { ...message, refs } })
  }
}

/** Asks for messages that others name: for each author of these, one member at a tick. */
export const askNamed = (state: NodeState): void => {
  const { naming, system } = state
  if (naming.expected.size > 0) naming.expected.clear()
  if (naming.isEmpty) return
  const shares = Array.from({ length: 2 * system.size }, (_, share) => {
    naming.purge(share, ({ received }) => received.instance.ended)
    return naming.of(share)
  })
  for (const { message } of shares.flat())
    if (message.own !== undefined) naming.expected.add(message.own)
  for (const entries of shares) askForOne(state, entries)
}

/** Asks for what the messages of one author lack in one instance. */
const askForOne = (state: NodeState, entries: ReadonlyArray<Waiting<Naming>>): void => {
  const { naming, atMs, limits, peers } = state
  const due = entries.filter(
    ({ name, message }) => message.askAtMs <= atMs && !naming.expected.has(name)
  )
  if (due.length === 0) return
  const { asked, received } = due[0]!.message
  const names: Array<Uint8Array> = []
  for (const entry of due) {
    const { message } = entry
    if (message.received.instance !== received.instance) continue
    if (names.length === NAMES_MAX) break
    addMissing(state, message, names)
    const times = message.asked + 1
    const askAtMs = atMs + limits.tickMs * (times < peers.length ? 1 : REST_TICKS)
    // It stands behind those that were not asked for.
    naming.remove(entry)
    naming.add({ ...entry, message: { ...message, asked: times, askAtMs } })
  }
  request(state, inTurn(state, received.rank, asked), received.instance, names)
}

/** Returns the author of a message if its link is up, then the other members. */
const inTurn = ({ peers }: NodeState, rank: number, turn: number): PeerProgress | undefined => {
  const up = peers.filter((peer) => peer.up)
  const author = up.findIndex((peer) => peer.rank >= rank)
  return up[(Math.max(author, 0) + turn) % up.length]
}

/** Adds the names that a message lacks, unless their messages are expected already. */
const addMissing = (
  state: NodeState,
  { received, refs }: Naming,
  names: Array<Uint8Array>
): void => {
  const { expected } = state.naming
  for (const name of refs) {
    if (names.length === NAMES_MAX) return
    if (expected.has(laneOfBytes(name)) || isHere(state, received, name)) continue
    names.push(name)
    expected.add(laneOfBytes(name))
  }
}

const request = (
  state: NodeState,
  peer: PeerProgress | undefined,
  { lane, index }: Instance,
  names: ReadonlyArray<Uint8Array>
): void => {
  if (peer?.up !== true || names.length === 0) return
  const body = joinPieces(names)
  state.send(peer, { kind: "retransmitNamed", lane: lane.key, index, body })
}

/** Returns the message that a peer wants, as an answer, if this node has it. */
export const findWanted = (state: NodeState, wanted: Wanted): PhaseMessage | undefined => {
  const { protocols } = state.handlers
  const protocol = [...protocols.values()].find(({ lanes }) => wanted.lane in lanes)
  const found = protocol && find(state, protocol, wanted)
  const signed = found && messagesIn(found)?.[0]
  return signed && { ...signed, kind: "phase", sequence: 0, ackedBelow: 0 }
}

/** Returns the names from the first one on that the protocol does not find. */
const fromMissing = (
  state: NodeState,
  received: ReceivedVote,
  refs: ReadonlyArray<Uint8Array>
): ReadonlyArray<Uint8Array> => {
  const first = refs.findIndex((name) => !isHere(state, received, name))
  return first < 0 ? [] : first === 0 ? refs : refs.slice(first)
}

const isHere = (state: NodeState, { method, instance }: ReceivedVote, name: Uint8Array): boolean =>
  find(state, method.protocol, { lane: instance.lane.key, index: instance.index, name }) !==
  undefined

const find = (
  state: NodeState,
  { spec, state: its }: Protocol,
  wanted: Wanted
): SignedMessage | undefined => {
  try {
    return spec.stateful?.named?.({ state: its, ...wanted })
  } catch (thrown) {
    state.report("poisoned", `"named" of ${spec.name} threw: ${thrownText(thrown)}`)
    return undefined
  }
}

const nameText = ({ method, envelope, rank }: ReceivedVote): string =>
  laneOfBytes(nameOf({ ...envelope, author: method.shared.system.member(rank) }))

const isSame = (one: ReceivedVote, other: ReceivedVote): boolean =>
  one.voteSet === other.voteSet &&
  one.rank === other.rank &&
  bytesEqual(one.envelope.body, other.envelope.body)
