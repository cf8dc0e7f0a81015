/**
 * Keeps the calls that members relay pending, whatever their clients tell this node.
 *
 * A client controls its session (sessions.ts). It can acknowledge a call that it never sent, send
 * two requests under one index or fill its own account, and it can do so on some nodes only. If
 * that decided which relayed calls a node accepts, a client could make a correct leader ignore a
 * call for which the other nodes are waiting, and they would replace the leader.
 *
 * Invariant: a relayed call is pending until it is answered or can no longer execute, unless the
 * members that relayed it exceed their own quotas. The reply cache prevents a second execution, so
 * this applies only to protocols with a state machine. Requests of different sizes under one ID are
 * pending side by side, because the members' timers allow only for the bytes that they know of.
 */
import { assert } from "../../../base/assert.ts"
import { bytesEqual } from "../../../base/bytes.ts"
import type { Limits } from "../../../base/limits.ts"
import type { Request } from "../../../wire/messages/message.ts"
import type { EngineState } from "../engineState.ts"
import { type CallState, countOperations, type Method } from "../handlers/method.ts"
import { tryDecodeRequest, tryMeasure } from "../types/protocol.ts"
import type { CallRef } from "../types/reply.ts"
import { MessageBuffer } from "../voting/earlyVotes.ts"
import { Session, type Sessions } from "./sessions.ts"

/**
 * The maximum number of calls that a node in a Byzantine group keeps pending because one member
 * has relayed them, up to `peerInFlightBytesMax` in total. At the limit, the oldest call stays
 * pending only if its client's session holds it too.
 */
export const RELAYED_CALLS_MAX = 4096

/** A request from an `admit` directive, and the rank of the member whose message contained it. */
export interface RelayedRequest {
  readonly request: Request
  readonly rank: number
}

export class RelayedCalls {
  private readonly held: MessageBuffer<CallState>
  private readonly sessions: Sessions

  constructor(limits: Limits, sessions: Sessions) {
    this.held = new MessageBuffer(RELAYED_CALLS_MAX, limits.peerInFlightBytesMax)
    this.sessions = sessions
  }

  get count(): number {
    return this.held.count
  }

  /** This object's part of the engine's fingerprint. See `computeFingerprint`. */
  get fingerprint(): ReadonlyArray<unknown> {
    return this.held.all().map(({ name, index, rank }) => [name, index, rank])
  }

  /** Returns true if the call is held, even if it has been rejected. */
  has({ session, index }: CallRef): boolean {
    return this.held.at(session, index).length > 0
  }

  /** Returns true if a held request under this ID is identical, or pending and no smaller. */
  covers({ session, index }: CallRef, body: Uint8Array): boolean {
    const standsFor = (call: CallState) =>
      call.number > 0 ? call.body.length >= body.length : bytesEqual(call.body, body)
    return this.held.at(session, index).some(({ message }) => standsFor(message))
  }

  /** Returns the pending call that stands for the request. It may be the session's `open` call. */
  findPending({ session, index, body }: Request, open?: CallState): CallState | undefined {
    const calls = [open, ...this.held.at(session, index).map(({ message }) => message)]
    return calls.find((call) => call?.body.length === body.length && call.number > 0)
  }

  /** Charges the call to a member's quota. Returns the number of older calls that this evicts. */
  hold(call: CallState, rank: number): number {
    const { session, index, bytes } = call
    const entries = this.held.at(session.key, index)
    if (entries.some((entry) => entry.rank === rank && entry.message === call)) return 0
    this.held.add({ name: session.key, index, rank, bytes, message: call })
    call.holders++
    const evicted = this.held.evictOverflow(rank)
    for (const other of evicted) {
      assert(other.holders > 0, "an evicted call must have been held")
      other.holders--
      if (other.isRejected || this.sessions.call(other.session.key, other.index) !== other)
        other.method.protocol.calls.delete(other)
    }
    return evicted.length
  }

  /**
   * Removes a call from the pending calls, whichever members have relayed it. Only its largest
   * request counts as answered, or a client could inflate the throughput that the node measures.
   */
  end({ session, index }: CallRef, isAnswered = true): void {
    if (this.held.isEmpty) return
    const calls = this.held.takeAt(session, index).map(({ message }) => message)
    for (const call of calls) {
      assert(call.holders > 0, "a released call must have been held")
      call.holders--
    }
    const open = isAnswered ? this.sessions.call(session, index) : undefined
    const pending = [...calls, ...(open ? [open] : [])].filter(({ number }) => number > 0)
    pending.sort((a, b) => b.body.length - a.body.length)
    for (const call of pending)
      call.method.protocol.calls.delete(call, isAnswered && call === pending[0])
  }

  clear(): void {
    for (const { name: session, index } of this.held.all()) this.end({ session, index }, false)
  }
}

/** Creates a call outside the session table. Returns `undefined` if the request is malformed. */
export const makeDetachedCall = (
  { system, sessions, atMs }: EngineState,
  method: Method,
  {
    session,
    index,
    body,
    proof
  }: CallRef & Pick<Request, "body"> & Partial<Pick<CallState, "proof">>
): CallState | undefined => {
  const bytes = tryMeasure(method.spec.input, body)
  if (bytes === undefined) return undefined
  const message = tryDecodeRequest(method.spec, body)
  return (
    message && {
      session: new Session(session, false, system.size, sessions),
      index,
      client: "",
      method,
      body,
      bytes,
      operations: countOperations(method, body),
      memoryKind: "calls",
      message,
      metadata: undefined,
      identity: undefined,
      proof,
      route: 0,
      designated: undefined,
      isRejected: false,
      isInterrupted: false,
      openedMs: atMs,
      token: 0,
      number: 0,
      tag: 0,
      previous: undefined,
      next: undefined,
      holders: 0,
      dueMs: 0,
      response: undefined
    }
  )
}
