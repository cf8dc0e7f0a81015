/**
 * Causal delivery for protocols whose messages form a DAG, such as Heterogeneous Paxos.
 *
 * A message references its *parents*, which belong to the same instance, by digest. A message with
 * a missing parent is an *orphan*. Its vote counts, but its handler is deferred until the
 * protocol's `lookup` finds every parent. Meanwhile the node requests the missing parents, first
 * from the orphan's author and then from each other member in turn.
 *
 * A Byzantine author can send two values for one position (the same instance, phase and round).
 * This node counts only the *first value* that it receives, but a correct member may have received
 * the *second value* and referenced it. That member's message would stay an orphan forever, so the
 * second value's handler runs too, but only if an orphan references it.
 * See docs/decisions/0031-causal-dependencies.md.
 */

import { bytesEqual, concatAll } from "../base/bytes.ts"
import { mark } from "../base/coverageMark.ts"
import type { Limits } from "../base/limits.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { TallyGroup } from "../quorum/tally.ts"
import { decodeLane } from "../wire/messages/laneKey.ts"
import type { PhaseMessage } from "../wire/messages/message.ts"
import { digestMessage, type SignedMessage, unpackProof } from "../wire/messages/signedMessage.ts"
import { type BufferedMessage, MessageBuffer } from "./earlyVotes.ts"
import type { Protocol, ReceivedVote } from "./handlers/method.ts"
import type { Registry } from "./handlers/registry.ts"
import type { Instance, StoredVote } from "./lanes.ts"
import type { Outbox } from "./outbox.ts"
import type { MessageRef, PeerProgress, Peers } from "./peerProgress.ts"

export interface OrphanDeps extends Peers {
  readonly system: QuorumSystem
  readonly limits: Limits
  readonly outbox: Outbox
  readonly atMs: number
  readonly handlers: Registry
  readonly orphans: OrphanPool
  /** Counted votes whose parents are all present, and whose rules run before the step ends. */
  readonly readyVotes: Array<ReceivedVote>
}

/** The maximum number of digests in one request. */
const DIGESTS_MAX = 64
/** A node asks one peer per tick. Once it has tried them all, it waits this many ticks per try. */
const BACKOFF_TICKS = 8

/** A message with missing parents. The pool files it under its first missing parent. */
interface Orphan {
  readonly received: ReceivedVote
  /** The digests of the message's parents, starting at the first missing parent. */
  readonly parents: ReadonlyArray<Uint8Array>
  /** The message's own digest, or `undefined` if its phase cannot be referenced. */
  readonly digest: string | undefined
  readonly attempts: number
  readonly retryAtMs: number
}

/** The buffered orphans. Each member has one quota for first values and one for second values. */
export class OrphanPool extends MessageBuffer<Orphan> {
  /** Digests not to request: those of orphans, and those already requested since the last tick. */
  readonly expected = new Set<string>()
}

/** Buffers the message and returns true if any of its parents is missing. */
export const deferIfOrphan = (state: OrphanDeps, received: ReceivedVote): boolean => {
  const { orphans, system, limits, atMs } = state
  const { method, instance, rank, envelope } = received
  const parents = skipKnownParents(state, received, method.phaseSpec.parents!(received.message))
  if (parents.length === 0) return false
  const [name, index] = [decodeLane(parents[0]!), instance.index]
  const isSecond = method.isReferable && received.voteSet.tally.getVote(rank)?.envelope !== envelope
  if (
    isSecond &&
    orphans.at(name, index).some(({ message }) => isSameVote(message.received, received))
  )
    return true
  const digest = method.isReferable ? toDigestKey(received) : undefined
  if (digest !== undefined) orphans.expected.add(digest)
  // Votes count only in a bounded window of instances, which already bounds the first values. Only
  // the quota for second values is therefore enforced.
  const quota = isSecond ? rank + system.size : rank
  const message = { received, parents, digest, attempts: 0, retryAtMs: atMs + limits.tickMs }
  orphans.add({ name, index, rank: quota, bytes: envelope.body.length, message })
  if (isSecond) state.outbox.count("second_value_dropped", orphans.evictOverflow(quota).length)
  // The parents of a directly sent message are probably in flight, so they are requested only after
  // a tick. A message with sequence number 0 was relayed, so its parents were sent some time ago
  // and may have been lost. Request those immediately.
  if (envelope.sequence === 0) {
    const digests: Array<Uint8Array> = []
    addMissing(state, message, digests)
    sendRequest(state, state.peer(envelope.relayedBy ?? system.member(rank)), instance, digests)
  }
  return true
}

/**
 * Decides whether to run the handler for an author's second value at one position. The value never
 * counts as a vote, but its handler must run if an orphan references it.
 * @returns the votes for the author's first value, or `undefined` if the handler must not run
 */
export const admitSecondValue = (
  state: OrphanDeps,
  received: ReceivedVote
): TallyGroup<StoredVote> | undefined => {
  const { voteSet, rank, instance, envelope } = received
  const first = voteSet.tally.getVote(rank)
  if (state.orphans.isEmpty || first === undefined || bytesEqual(first.body, envelope.body))
    return undefined
  if (state.orphans.at(toDigestKey(received), instance.index).length === 0) return undefined
  mark("dependencies: conflicting value")
  // Report each occurrence, so that an author that keeps equivocating is disconnected.
  state.outbox.reportFault(state.system.member(rank), "equivocation")
  return voteSet.tally.groups.find(({ voters }) => voters.has(rank))
}

/** After a message's handler has run, queues the orphans for which it was the last parent. */
export const resumeOrphans = (state: OrphanDeps, received: ReceivedVote): void => {
  const { orphans, readyVotes } = state
  if (orphans.isEmpty) return
  for (const entry of orphans.takeAt(toDigestKey(received), received.instance.index)) {
    const { message } = entry
    const parents = skipKnownParents(state, message.received, message.parents)
    if (parents.length === 0) readyVotes.push(message.received)
    else orphans.add({ ...entry, name: decodeLane(parents[0]!), message: { ...message, parents } })
  }
}

/** Requests missing parents, from one peer for each author of orphans. Runs on every tick. */
export const requestParents = (state: OrphanDeps): void => {
  const { orphans, system } = state
  if (orphans.expected.size > 0) orphans.expected.clear()
  if (orphans.isEmpty) return
  const orphansByQuota = Array.from({ length: 2 * system.size }, (_, quota) => {
    orphans.purge(quota, ({ received }) => received.instance.ended)
    return orphans.byMember(quota)
  })
  for (const { message } of orphansByQuota.flat())
    if (message.digest !== undefined) orphans.expected.add(message.digest)
  for (const entries of orphansByQuota) requestForAuthor(state, entries)
}

/** Requests the parents that one author's orphans are missing in a single instance. */
const requestForAuthor = (
  state: OrphanDeps,
  entries: ReadonlyArray<BufferedMessage<Orphan>>
): void => {
  const { orphans, atMs, limits, peers } = state
  const due = entries.filter(
    ({ name, message }) => message.retryAtMs <= atMs && !orphans.expected.has(name)
  )
  if (due.length === 0) return
  const { attempts, received } = due[0]!.message
  const digests: Array<Uint8Array> = []
  for (const entry of due) {
    const { message } = entry
    if (message.received.instance !== received.instance) continue
    if (digests.length === DIGESTS_MAX) break
    addMissing(state, message, digests)
    const times = message.attempts + 1
    const retryAtMs = atMs + limits.tickMs * (times < peers.length ? 1 : BACKOFF_TICKS)
    // Move the orphan to the back of the queue, behind those that were skipped this time.
    orphans.remove(entry)
    orphans.add({ ...entry, message: { ...message, attempts: times, retryAtMs } })
  }
  sendRequest(state, pickPeer(state, received.rank, attempts), received.instance, digests)
}

/** Picks the author for the first attempt, then cycles through the other connected peers. */
const pickPeer = (
  { peers }: OrphanDeps,
  rank: number,
  attempt: number
): PeerProgress | undefined => {
  const up = peers.filter((peer) => peer.up)
  const author = up.findIndex((peer) => peer.rank >= rank)
  return up[(Math.max(author, 0) + attempt) % up.length]
}

/** Appends the digests of an orphan's missing parents, unless they are already expected. */
const addMissing = (
  state: OrphanDeps,
  { received, parents }: Orphan,
  digests: Array<Uint8Array>
): void => {
  const { expected } = state.orphans
  for (const name of parents) {
    if (digests.length === DIGESTS_MAX) return
    if (expected.has(decodeLane(name)) || hasMessage(state, received, name)) continue
    digests.push(name)
    expected.add(decodeLane(name))
  }
}

const sendRequest = (
  state: OrphanDeps,
  peer: PeerProgress | undefined,
  { lane, index }: Instance,
  digests: ReadonlyArray<Uint8Array>
): void => {
  if (peer?.up !== true || digests.length === 0) return
  const body = concatAll(digests)
  state.outbox.send(peer, { kind: "retransmitByDigest", lane: lane.key, index, body })
}

/** Looks up a message that a peer has requested by digest, and returns it in relayable form. */
export const findRequestedMessage = (
  state: OrphanDeps,
  wanted: MessageRef
): PhaseMessage | undefined => {
  const { protocols } = state.handlers
  const protocol = [...protocols.values()].find(({ lanes }) => wanted.lane in lanes)
  const found = protocol && lookupMessage(state, protocol, wanted)
  const signed = found && unpackProof(found)?.[0]
  return signed && { ...signed, kind: "phase", sequence: 0, ackedBelow: 0 }
}

/** Returns the digests starting at the first parent that the protocol cannot find. */
const skipKnownParents = (
  state: OrphanDeps,
  received: ReceivedVote,
  refs: ReadonlyArray<Uint8Array>
): ReadonlyArray<Uint8Array> => {
  const first = refs.findIndex((name) => !hasMessage(state, received, name))
  return first < 0 ? [] : first === 0 ? refs : refs.slice(first)
}

const hasMessage = (
  state: OrphanDeps,
  { method, instance }: ReceivedVote,
  name: Uint8Array
): boolean =>
  lookupMessage(state, method.protocol, {
    lane: instance.lane.key,
    index: instance.index,
    name
  }) !== undefined

const lookupMessage = (
  state: OrphanDeps,
  { spec, state: protocolState }: Protocol,
  wanted: MessageRef
): SignedMessage | undefined => {
  try {
    return spec.stateful?.lookup?.({ state: protocolState, ...wanted })
  } catch (thrown) {
    state.outbox.reportThrow(`"lookup" of ${spec.name}`, thrown)
    return undefined
  }
}

const toDigestKey = ({ method, envelope, rank }: ReceivedVote): string =>
  decodeLane(digestMessage({ ...envelope, author: method.shared.system.member(rank) }))

const isSameVote = (a: ReceivedVote, b: ReceivedVote): boolean =>
  a.voteSet === b.voteSet && a.rank === b.rank && bytesEqual(a.envelope.body, b.envelope.body)
