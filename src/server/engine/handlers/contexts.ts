/**
 * Builds contexts, the single argument that handlers receive. src/protocol/context.ts
 * declares their public types.
 *
 * A context is a plain object with own properties, so that a handler can destructure it with a rest
 * pattern. Every context literal starts by spreading the method's shared fields, because V8 copies
 * a leading spread in one operation.
 */

import { NO_BYTES } from "../../../base/bytes.ts"
import { getClientIdentity } from "../../../base/clientNames.ts"
import { readMetadata } from "../../../base/metadata.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import { RankSet } from "../../../base/rankSet.ts"
import { sha256 } from "../../../base/sha256.ts"
import type { Quorum } from "../../../quorum/quorumPredicate.ts"
import {
  type RankedVote,
  type Tally,
  type TallyGroup,
  type VoteValue,
  valuesEqual
} from "../../../quorum/tally.ts"
import type { Vote } from "../../../quorum/Vote.ts"
import { decodeLane, encodeLane, isSession } from "../../../wire/messages/laneKey.ts"
import type { OneWay, PhaseMessage, RelayedIdentity } from "../../../wire/messages/message.ts"
import {
  type Certificate,
  makeCertificate,
  makeThresholdCertificate,
  type SignedMessage,
  toSignedMessage
} from "../../../wire/messages/signedMessage.ts"
import { ResponseBuilder } from "../../../wire/status.ts"
import { type Bounds, type CallCursor, extendCursor } from "../calls/fairQueue.ts"
import type { PendingCalls } from "../calls/pendingCalls.ts"
import { CallView, getCalledMethod } from "../types/batch.ts"
import type { CallId } from "../types/directive.ts"
import type { CallRef } from "../types/reply.ts"
import type { StoredVote } from "../voting/lanes.ts"
import type { RuleRun, WaitingRules } from "../voting/waits.ts"
import { InvalidStepError } from "./directives.ts"
import type { CallState, Method, ReceivedVote } from "./method.ts"

/**
 * Returns placeholders for the fields that differ between a handler's runs. Each context is a copy
 * of `Method.shared`, and V8 would reallocate the copy for every three fields that it lacks.
 */
export const reserveContextFields = (call: Method["call"]): object => {
  const own =
    call === "phase"
      ? ["laneKey", "index", "round", "author", "votes", "seen"]
      : ["metadata", "response"]
  const names = call === "hook" ? ["state"] : ["state", "message", "call", ...own]
  return Object.fromEntries(names.map((name) => [name, undefined]))
}

/**
 * Creates the context for a request handler. A multiparty call's result must be the same on every
 * node, so its handler receives neither the local deadline nor a `response`.
 */
export const makeCallContext = (call: CallState, atMs: number): object =>
  call.method.call === "multiparty"
    ? makeRequestContext(call, undefined)
    : makeUnaryContext(call, atMs)

const makeUnaryContext = (call: CallState, atMs: number): object => {
  call.response = new ResponseBuilder()
  return makeRequestContext(call, call.dueMs === 0 ? undefined : Math.max(0, call.dueMs - atMs))
}

const makeRequestContext = (call: CallState, timeoutMs: number | undefined): object => ({
  ...call.method.shared,
  state: call.method.protocol.state,
  message: call.message,
  metadata: readMetadata(call.metadata),
  call: new ClientCallView(call, timeoutMs),
  response: call.response,
  proof: getSignedRequest(call)
})

/** The client's signed request. Without a signature, reading any of its fields throws. */
const getSignedRequest = ({ session, index, method, body, proof }: CallState): unknown =>
  proof === undefined
    ? method.shared.proof
    : { session: encodeLane(session.key), index, method: method.id, body, ...proof }

/** A protocol's pending calls. Implements `Service.PendingCalls`. */
export class PendingCallsView {
  private readonly open: PendingCalls
  private readonly trackRead: () => void
  readonly hasSeen: (call: Pick<CallId, "session" | "index"> & { body?: Uint8Array }) => boolean

  constructor(
    open: PendingCalls,
    hasSeenCall: (call: CallRef, body?: Uint8Array) => boolean,
    trackRead: () => void
  ) {
    this.open = open
    this.trackRead = trackRead
    this.hasSeen = ({ session, index, body }) => {
      trackRead()
      return hasSeenCall({ session: decodeLane(session), index }, body)
    }
  }
  private get calls(): PendingCalls {
    this.trackRead()
    return this.open
  }
  get count(): number {
    return this.calls.count
  }
  get bytes(): number {
    return this.calls.bytes
  }
  get endedCount(): number {
    return this.calls.endedCount
  }
  get endedBytes(): number {
    return this.calls.endedBytes
  }
  get endedMs(): number {
    return this.calls.endedMs
  }
  get executedOperations(): number {
    return this.calls.executedOperations
  }
  get oldest(): object | undefined {
    const { oldest } = this.calls
    return oldest && this.get(oldest.number)
  }
  get(number: number): object | undefined {
    const call = this.calls.get(number)
    return call && toPendingCall(call, [], number)
  }
  after(cursor: CallCursor): Generator<object> {
    if (cursor !== 0 && !Array.isArray(cursor))
      throw new TypeError(`calls.after expects 0 or a pending call's cursor, but got ${cursor}`)
    return this.calls.after(cursor, toPendingCall)
  }
}

/** Implements `Service.PendingCall`. */
class PendingCallView {
  readonly number: number
  readonly bytes: number
  readonly operations: number
  readonly call: object
  readonly message: object
  readonly proof: unknown
  readonly #tag: number
  readonly #bounds: Bounds
  readonly #newest: number

  constructor(call: CallState, bounds: Bounds, newest: number) {
    this.number = call.number
    this.bytes = call.body.length
    this.operations = call.operations
    this.call = new ClientCallView(call)
    this.message = call.message
    this.proof = getSignedRequest(call)
    this.#tag = call.tag
    this.#bounds = bounds
    this.#newest = newest
  }

  /** It is computed on demand, because a leader needs it only for the last call of a batch. */
  get cursor(): CallCursor {
    return extendCursor(this.#bounds, { tag: this.#tag, number: this.number, newest: this.#newest })
  }
}

const toPendingCall = (call: CallState, bounds: Bounds, newest: number): object =>
  new PendingCallView(call, bounds, newest)

/** Creates the context for a one-way message's handler. */
export const makeOneWayContext = (
  { shared, protocol }: Method,
  message: object,
  { metadata, identity }: OneWay,
  client: string
): object => ({
  ...shared,
  state: protocol.state,
  message,
  metadata: readMetadata(metadata),
  call: { client: getClientIdentity(client), identity: readIdentity(identity) }
})

/** Decodes an identity. Implements `CallerIdentity`. */
const readIdentity = (identity: RelayedIdentity | undefined): object | undefined =>
  identity && { by: identity.by, values: readMetadata(identity.values) }

/** Creates the context for a hook or a timer. */
export const makeHookContext = ({ shared, protocol }: Method, event: object): object => ({
  ...shared,
  state: protocol.state,
  ...event
})

/** Creates the context for a phase handler. Only `each` handlers get `message` and `author`. */
export const makeRuleContext = (run: RuleRun): object => {
  const { rule, received } = run
  const { method, instance, round, rank, message, envelope } = received
  const { shared, protocol, spec } = method
  const isEach = rule.trigger === "each" || rule.trigger === "fetched"
  const author = isEach ? shared.system.member(rank) : undefined
  const context = {
    ...shared,
    state: protocol.waits.view,
    laneKey: instance.lane.key,
    index: instance.index,
    round,
    message: isEach ? message : undefined,
    author,
    votes: new VotesView(run, protocol.waits),
    seen: makeSeen(received),
    call: getCallView(received)
  }
  if (author !== undefined && spec.signed === true)
    context.proof = makeProof(method, author, envelope)
  return context
}

/** Creates the context's `seen` function, which reads any phase's votes in the same instance. */
const makeSeen =
  ({ method, instance, round: currentRound }: ReceivedVote) =>
  (name: string, round = currentRound): object => {
    const { protocol, phaseSpec } = method
    const phase = protocol.methods.get(name)
    if (phase?.call !== "phase" || phase.phaseSpec.lane !== phaseSpec.lane)
      throw new InvalidStepError(`read the votes of ${name}, which is not a phase in the same lane`)
    if (phase.isThreshold) {
      throw new InvalidStepError(
        `read the votes of ${name}, which is threshold-signed; use its "agreed" handler`
      )
    }
    protocol.waits.trackVotesRead()
    const tally = instance.getTally(phase.number, round)
    const all = toVotes(phase, tally?.all())
    return {
      all,
      message: all[0]?.message,
      heard: (quorum: Quorum) => tally !== undefined && quorum.has(tally.voters),
      for: (value: unknown) => getVotesFor(phase, tally, value)
    }
  }

/** Summarizes the votes for `value`, which is a result of `agreeOn` or else a whole message. */
const getVotesFor = (
  method: Method,
  tally: Tally<StoredVote> | undefined,
  value: unknown
): object => {
  const isWhole = method.phaseSpec.agreeOn === undefined
  const wanted = isWhole ? method.spec.input.encode(value as object) : (value as VoteValue)
  const group = tally?.groups.find((one) => valuesEqual(one.value, wanted))
  return {
    count: group?.count ?? 0,
    agreed: (quorum: Quorum) => group !== undefined && quorum.has(group.voters),
    canAgree: (quorum: Quorum) => {
      const heard = tally?.voters ?? new RankSet(method.shared.system.size)
      const undecided = heard.complement()
      return quorum.has(group === undefined ? undecided : undecided.unionWith(group.voters))
    },
    get matching() {
      return toVotes(method, group?.votes())
    },
    get certificate() {
      return group && getCertificate(method, group)
    }
  }
}

const toVotes = (
  { shared }: Method,
  votes: ReadonlyArray<RankedVote<StoredVote>> = []
): ReadonlyArray<Vote<object>> =>
  votes.map(({ rank, vote }) => ({ from: shared.system.member(rank), message: vote.message }))

const getCertificate = (
  { spec, shared, sign }: Method,
  group: TallyGroup<StoredVote>
): Certificate | undefined => {
  if (spec.signed !== true) return throwUnsigned(spec.fullName)
  if (spec.isThreshold === true) {
    const { thresholdSignature } = group
    if (!(thresholdSignature instanceof Uint8Array)) return undefined
    return makeThresholdCertificate(group.votes()[0]!.vote.envelope!, thresholdSignature)
  }
  const messages = group.votes().map(({ rank, vote }) => {
    const message = vote.envelope!
    const signature = message.signature ?? sign(message)
    return { ...message, author: shared.system.member(rank), signature }
  })
  return makeCertificate(messages)
}

/** A call whose request has reached this node, so that details about its client are known. */
class ClientCallView extends CallView {
  readonly acknowledgedBelow: number
  readonly client: string
  readonly clientKey: Uint8Array
  readonly isOperator: boolean | undefined
  readonly identity: object | undefined
  readonly timeoutMs: number | undefined
  /** The account that pays for the call's stream. It is not public API. */
  readonly account: string

  constructor({ session, index, method, identity, client }: CallState, timeoutMs?: number) {
    super(session.key, index, method.spec.name)
    this.timeoutMs = timeoutMs
    const { name, caller } = session.client
    this.acknowledgedBelow = session.ackedBelow
    this.client = getClientIdentity(name)
    this.clientKey = caller.key
    this.isOperator = caller.isOperator
    this.identity = readIdentity(identity)
    this.account = client
  }
}

/** Returns the instance's call, or `undefined` in a protocol lane, whose messages carry calls. */
const getCallView = ({ instance, method }: ReceivedVote): CallView | undefined => {
  const { lane, index, callView } = instance
  if (!isSession(lane.key)) return undefined
  const called = getCalledMethod(instance, method.spec.replies)
  if (callView?.method === called) return callView
  return (instance.callView = new CallView(lane.key, index, called))
}

const makeProof = (method: Method, author: NodeId, message: PhaseMessage): SignedMessage => {
  let { signature } = message
  if (signature !== undefined) return toSignedMessage({ ...message, author, signature })
  // Signing costs more than a typical handler, so sign this node's own message only on demand.
  const get = (): Uint8Array => (signature ??= method.sign(message))
  const proof = toSignedMessage({ ...message, author, signature: NO_BYTES })
  return Object.defineProperty(proof, "signature", { enumerable: true, get })
}

/** The `proof` of a method that is not signed. Reading any of its fields throws. */
export const makeMissingProof = (fullName: string): unknown =>
  new Proxy({}, { get: () => throwUnsigned(fullName) })

const throwUnsigned = (fullName: string): never => {
  throw new InvalidStepError(
    `accessed a proof, but ${fullName} is not signed; set the signed option on that method`
  )
}

/** The context's `votes`: a live view of the tally, relative to the triggering vote. */
class VotesView {
  private readonly run: RuleRun
  private readonly waits: WaitingRules
  // The view exposes functions instead of methods, so that a handler can destructure them.
  readonly agreed = (quorum: Quorum): boolean => quorum.has(this.votes.voters)

  constructor(run: RuleRun, waits: WaitingRules) {
    this.run = run
    this.waits = waits
  }
  /** The matching votes. More may arrive, so accessing them adds votes to the read set. */
  private get votes(): TallyGroup<StoredVote> {
    this.waits.trackVotesRead()
    return this.run.group
  }
  private get tally(): Tally<StoredVote> {
    this.waits.trackVotesRead()
    return this.run.received.voteSet.tally
  }
  get highestRound(): (quorum: Quorum) => number {
    this.waits.trackVotesRead()
    const { instance, method, round } = this.run.received
    return (quorum) => instance.highestRound(method, round, quorum, method.shared.system.size)
  }
  get for(): (value: unknown) => unknown {
    const { tally, run } = this
    return (value) => getVotesFor(run.received.method, tally, value)
  }
  get value(): unknown {
    const { method, message } = this.run.received
    return method.phaseSpec.agreeOn === undefined ? message : this.run.group.value
  }
  get message(): object {
    return this.run.received.message
  }
  get author(): NodeId {
    return this.run.received.method.shared.system.member(this.run.received.rank)
  }
  get count(): number {
    return this.votes.count
  }
  get waited(): (ms: number) => boolean {
    this.waits.trackVotesRead()
    const stopwatch = (this.run.stopwatch ??= { waitedMs: 0 })
    return (ms) => {
      if (!(ms >= 0 && ms <= Number.MAX_SAFE_INTEGER))
        throw new InvalidStepError(`called votes.waited(${ms}): expected 0 or more milliseconds`)
      if (ms <= stopwatch.waitedMs) return true
      stopwatch.nextMs = Math.ceil(Math.min(ms, stopwatch.nextMs ?? ms))
      return false
    }
  }
  get includesSelf(): boolean {
    const { system, self } = this.run.received.method.shared
    return this.votes.voters.has(system.rank(self))
  }
  get matching(): ReadonlyArray<Vote<object>> {
    return toVotes(this.run.received.method, this.votes.votes())
  }
  /** Does not add votes to the read set, because further votes would not improve a certificate. */
  get certificate(): Certificate {
    return getCertificate(this.run.received.method, this.run.group)!
  }
  get coin(): Uint8Array {
    const { thresholdSignature } = this.run.group
    if (thresholdSignature instanceof Uint8Array) return sha256(thresholdSignature)
    const { fullName } = this.run.received.method.spec
    throw new InvalidStepError(
      `accessed votes.coin, but ${fullName} is not threshold-signed; ` +
        "set scheme = THRESHOLD on that method"
    )
  }
  get all(): ReadonlyArray<Vote<object>> {
    return toVotes(this.run.received.method, this.tally.all())
  }
}
