/**
 * The retries, timeouts and change feed of a remote client.
 *
 * All attempts of a call share a random ID, by which the group deduplicates them while the call is
 * in its bounded history. Each attempt also carries `sinceIndex`, an index at which the call had
 * not been executed. The group rejects an attempt whose `sinceIndex` has left the history.
 *
 * A call is *in doubt* once an attempt has ended without a response, because the network or a slow
 * replica can deliver that attempt at any later time.
 *
 * Invariants:
 * - A call executes at most once, because its `sinceIndex` never changes while it is in doubt.
 * - `RejectedError` means that the call had no effect. A call that is in doubt, or that has an
 *   idempotency key, therefore reports a refusal as `OutcomeUnknownError`.
 */
import { randomUUID } from "node:crypto"
import { setTimeout as sleep } from "node:timers/promises"
import { pause, startTimer } from "../clock.ts"
import {
  type ErrorClasses,
  makeUnknownError,
  OutcomeUnknownError,
  RejectedError,
  toError,
  toRefusalError
} from "../errors.ts"
import { Change_Kind as Kind } from "../gen/replicated/v1/clients_pb.ts"
import { concatAll, decodeState, getErrorMessage, LIMITS } from "../internal/pure.ts"
import { type CallOptions, type ChangeEvent, TIMEOUT_MS } from "../replica.ts"
import { anySignal, makeCancelable, raceSignal, shareNextCall } from "../signals.ts"
import type { Attempt, Channel, Location } from "./channel.ts"

/** The maximum number of calls that are being sent. Further calls wait in order. */
export const SENDING_MAX = 256
/** The maximum number of open feeds. */
export const FEEDS_MAX = 64
/** An index is refreshed after this time, so that the history still covers it during retries. */
const INDEX_AGE_MS_MAX = 5_000
const RETRY_MS_MIN = 50
const RETRY_MS_MAX = 1_000

type Call = Omit<Attempt, "sinceIndex" | "isRetry">
/** The public members of a channel, which a test can replace. */
export type ChannelPort = Pick<Channel, keyof Channel>

export class RemoteClient {
  private readonly channel: ChannelPort
  private readonly errors: ErrorClasses | undefined
  private readonly closing = new AbortController()
  private closed: Promise<void> | undefined
  private readonly calls = new Set<AbortController>()
  private sending = 0
  /** The calls that are waiting for one of the {@link SENDING_MAX} slots. */
  private readonly queue = new Set<() => void>()
  private feeds = 0
  /** Resolves when every feed that starts at the current position has found that position. */
  private feedsStarted: Promise<unknown> = Promise.resolve()
  private latest = { index: 0, atMs: Number.NEGATIVE_INFINITY }
  private backoffMs = 0
  /** The latest reason for a retry, which explains a timeout. */
  private problem = ""

  constructor(channel: ChannelPort, errors: ErrorClasses | undefined) {
    this.channel = channel
    this.errors = errors
  }

  /** Executes a command at most once, or runs a query, and resolves with its result. */
  async call(
    request: Pick<Attempt, "name" | "input" | "isValidated" | "isQuery">,
    options: CallOptions & { readonly traceparent?: string } = {}
  ): Promise<unknown> {
    const { idempotencyKey, timeoutMs = TIMEOUT_MS, signal, traceparent = "" } = options
    const { name, isQuery } = request
    signal?.throwIfAborted()
    const refuse = (message: string, status: number) =>
      toRefusalError(name, new RejectedError(message, status), idempotencyKey !== undefined)
    if (this.closing.signal.aborted) throw refuse(`client is closed: "${name}" was not sent`, 503)
    if (this.calls.size === LIMITS.callsOpenMax)
      throw refuse(`too many pending calls (limit: ${LIMITS.callsOpenMax})`, 429)
    const ended = new AbortController()
    const cancel = startTimer(timeoutMs, () => {
      const message = isQuery
        ? `query "${name}" timed out after ${timeoutMs} ms`
        : `command "${name}" timed out after ${timeoutMs} ms; it may have been executed`
      ended.abort(new OutcomeUnknownError(message + (this.problem && ` (${this.problem})`)))
    })
    this.calls.add(ended)
    try {
      const sent = this.sendInTurn(
        { ...request, id: randomUUID(), idempotencyKey, traceparent },
        ended.signal
      )
      return await raceSignal(raceSignal(sent, ended.signal), signal)
    } finally {
      cancel()
      if (signal?.aborted) ended.abort()
      this.calls.delete(ended)
    }
  }

  private async sendInTurn(call: Call, signal: AbortSignal): Promise<unknown> {
    await raceSignal(this.feedsStarted, signal)
    if (this.sending < SENDING_MAX) this.sending++
    else
      await new Promise<void>((resolve, reject) => {
        this.queue.add(resolve)
        const leave = () => this.queue.delete(resolve) && reject(signal.reason)
        if (signal.aborted) leave()
        else signal.addEventListener("abort", leave)
      })
    try {
      return await this.send(call, signal)
    } finally {
      const [next] = this.queue
      if (next !== undefined && this.queue.delete(next)) next()
      else this.sending--
    }
  }

  private async send(call: Call, signal: AbortSignal): Promise<unknown> {
    const { name, idempotencyKey, isQuery } = call
    let [sinceIndex, isInDoubt] = [0, false]
    for (; ; await pause()) {
      while (!this.channel.isConnected || performance.now() - this.latest.atMs > INDEX_AGE_MS_MAX)
        await this.locate(signal).catch((error) => {
          throw toRefusalError(name, error, isInDoubt || idempotencyKey !== undefined)
        })
      signal.throwIfAborted()
      if (!isInDoubt) sinceIndex = this.latest.index
      // An aborted call does not cancel its attempt, because replicas rate-limit cancellations.
      const reply = await this.channel
        .execute({ ...call, sinceIndex, isRetry: isInDoubt })
        .catch((error) => void (this.problem = getErrorMessage(error)))
      if (reply?.index !== undefined) this.observe(reply.index)
      if (reply === undefined) isInDoubt = !isQuery
      else if (reply.kind === "executed") return decodeState(reply.result)
      else if (reply.kind === "rejected") throw toError(reply.failure, this.errors)
      else if (reply.kind === "unknown") throw new OutcomeUnknownError(reply.message)
      else if (reply.kind === "unavailable") this.problem = reply.problem
      else if (isInDoubt) throw makeUnknownError(name, "its deduplication record may have expired")
    }
  }

  private observe(index: number): void {
    this.latest = { index, atMs: performance.now() }
    this.problem = ""
  }

  /** Makes one attempt to reach the group, after a backoff. Concurrent callers share it. */
  private readonly locate = shareNextCall(async (): Promise<Location | undefined> => {
    const { signal } = this.closing
    try {
      if (this.backoffMs > 0) await sleep(this.backoffMs, undefined, { signal })
      signal.throwIfAborted()
      const location = await this.channel.locate()
      this.backoffMs = 0
      this.observe(location.index)
      return location
    } catch (error) {
      this.backoffMs = increaseBackoff(this.backoffMs)
      if (error instanceof RejectedError) throw error
      this.problem = getErrorMessage(error)
      return undefined
    }
  })

  /** Yields the commands after a position, by default those that are not yet committed. */
  changes(
    after: string | undefined,
    signal?: AbortSignal
  ): AsyncGenerator<ChangeEvent<unknown>, void> {
    const stopped = anySignal([this.closing.signal, ...(signal ? [signal] : [])])
    const start = after === undefined ? this.findPosition(stopped) : Promise.resolve(after)
    // Later calls wait for the position. Otherwise they could commit before it, and be missed.
    this.feedsStarted = Promise.allSettled([this.feedsStarted, start]).then(() => {})
    return makeCancelable(stopped, (ended) => this.follow(start, ended))
  }

  private async findPosition(signal: AbortSignal): Promise<string> {
    for (;;) {
      const location = await this.locate(signal)
      if (location !== undefined) return location.position
    }
  }

  private async *follow(start: Promise<string>, ended: AbortSignal) {
    let after: string | undefined = await raceSignal(start, ended)
    if (this.feeds === FEEDS_MAX)
      throw new RejectedError(`too many open change feeds (limit: ${FEEDS_MAX}): close one`, 429)
    this.feeds++
    try {
      for (let backoffMs = 0; ; await sleep(backoffMs, undefined, { signal: ended })) {
        const pieces: Array<Uint8Array> = []
        const openedMs = performance.now()
        for await (const { kind, position, command, data, ...change } of this.read(after, ended)) {
          if (kind === Kind.STATE_PIECE) {
            pieces.push(data)
            continue
          }
          after = kind === Kind.GAP ? undefined : position
          if (after === undefined) break
          const index = Number(change.index)
          yield kind === Kind.RESET
            ? { index, position, reset: decodeState(concatAll(pieces.splice(0))) }
            : { index, position, command, result: decodeState(data) }
        }
        backoffMs = performance.now() - openedMs < RETRY_MS_MAX ? increaseBackoff(backoffMs) : 0
      }
    } finally {
      this.feeds--
    }
  }

  /** Yields the messages of one stream, until the stream ends or fails. */
  private async *read(after: string | undefined, ended: AbortSignal) {
    const stream = new AbortController()
    const signal = anySignal([stream.signal, ended])
    const messages = this.channel.openFeed(after, signal)[Symbol.asyncIterator]()
    try {
      for (;;) {
        const { done, value } = await raceSignal(messages.next(), signal)
        if (done) return
        yield value
      }
    } catch (error) {
      if (error instanceof RejectedError) throw error
    } finally {
      stream.abort()
    }
  }

  /** Fails the pending calls, ends the feeds and closes the connections. */
  close(): Promise<void> {
    this.closing.abort()
    for (const call of this.calls)
      call.abort(
        new OutcomeUnknownError("the client was closed; the command may have been executed")
      )
    this.closed ??= this.channel.close()
    return this.closed
  }
}

const increaseBackoff = (backoffMs: number): number =>
  Math.min(Math.max(RETRY_MS_MIN, 2 * backoffMs), RETRY_MS_MAX)
