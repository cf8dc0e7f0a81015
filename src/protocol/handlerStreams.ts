/**
 * Runs the streams that server-streaming handlers return. The client side is in
 * ../runtime/client/streamCalls.ts.
 *
 * A client reads a stream with a sequence of long-poll calls. These are ordinary calls, so neither
 * the wire protocol nor the engine needs to support streaming, and a stream survives any failure
 * that a call survives, such as a reconnection.
 *
 * Items stay in a bounded buffer until a later read acknowledges them, and a full buffer suspends
 * the handler's stream. A stream is closed if its client sends neither a read nor a keep-alive for
 * `STREAM_IDLE_MS_MAX`.
 *
 * Interceptors authorize only the call that opens a stream. Later calls are safe because they can
 * reach only their own client's streams, and must know the stream's random ID. A stream outlives
 * the epoch in which it opened, unless a later epoch takes away a right of its client.
 */

import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Stream from "effect/Stream"
import { toHex } from "../base/bytes.ts"
import { ANONYMOUS_CLIENTS } from "../base/clientNames.ts"
import { mark } from "../base/coverageMark.ts"
import { type Memory, OVERHEAD } from "../base/memory.ts"
import {
  STREAM_BYTES_MAX,
  STREAM_IDLE_MS_MAX,
  STREAM_WAIT_MS,
  StreamBuffer
} from "../server/streamBuffer.ts"
import { type CallResponse, ResponseBuilder } from "../wire/status.ts"
import { reportDefect } from "./effectOutcome.ts"
import { HandlerError } from "./HandlerError.ts"

/** The encoded items of one response. `ended` is true if no more items follow. */
export interface StreamBatch {
  readonly items: ReadonlyArray<Uint8Array>
  readonly ended: boolean
}
const EMPTY_BATCH: StreamBatch = { items: [], ended: false }

/** A call that reads a stream. */
export interface StreamRead {
  /** The stream's ID, which the client chooses at random. */
  readonly stream: Uint8Array
  /** The identity of the client, which owns the stream. */
  readonly client: string
  /**
   * The account that pays for the stream. All standard clients share one `client`, but this
   * name distinguishes them by address, or by identity on a mounted route.
   */
  readonly account: string
  /** The value of `call.isOperator`, on which an interceptor may have relied. */
  readonly isOperator?: boolean | undefined
  /** The number of items that the client has received, and thereby acknowledges. */
  readonly received: number
  /** Creates the stream. It is `undefined` if an earlier call has already done so. */
  readonly start: StreamStarter | undefined
  /** The memory of the decoded request, which the stream keeps. */
  readonly requestBytes: number
  readonly encode: (item: object) => Uint8Array
  /** This call's response, which carries the stream's headers and trailers. */
  readonly response: CallResponse
}
type StreamStarter = (
  response: CallResponse
) => Effect.Effect<Stream.Stream<object, HandlerError>, HandlerError>

type StreamName = Pick<StreamRead, "stream" | "client">
/** The ID has a fixed length, so different names never have the same key. */
const toKey = ({ stream, client }: StreamName): string => toHex(stream) + client

/** The client that has opened a stream. */
export type StreamOwner = Pick<StreamRead, "client" | "isOperator">

/** Receives the outcome of a stream that was closed before a read could return that outcome. */
type UnreadExitHandler = (exit: Exit.Exit<void, HandlerError>) => void

const noop = (): void => {}

/** Schedules a callback, and returns a function that cancels it. */
export type SetTimer = (run: () => void, delayMs: number) => () => void

const setRealTimer: SetTimer = (run, delayMs) => {
  const timer = setTimeout(run, delayMs)
  return () => clearTimeout(timer)
}

type Accounts = Pick<Memory, "charge" | "hasRoom" | "admit" | "explain">
const NO_ACCOUNTS: Accounts = {
  charge: () => {},
  hasRoom: () => true,
  admit: () => true,
  explain: () => ""
}

/** A running stream, its buffer, and at most one pending read. */
class OpenStream {
  readonly owner: StreamOwner
  /** The error of every further read, once the owner has lost its right to the stream. */
  private denial: HandlerError | undefined
  private readonly account: string
  private readonly memory: Accounts
  /** What the stream costs without its items, or 0 once it has stopped. */
  private fixedBytes: number
  /** A standard client's items are also held by the gateway, and by its HTTP response. */
  private readonly copies: number
  private chargedBytes = 0
  private readonly encode: StreamRead["encode"]
  private readonly buffer = new StreamBuffer(STREAM_BYTES_MAX)
  private readonly close: () => void
  private readonly response = new ResponseBuilder()
  /** Whether a read should return at once to deliver the headers, even without items. */
  private areHeadersDue = false
  private fiber: Fiber.Fiber<void, HandlerError> | undefined
  /** The outcome of the handler's stream, once it has ended. */
  private exit: Exit.Exit<void, HandlerError> | undefined
  /** Replaced with `noop` once a read has returned the failure. */
  private onUnreadExit: UnreadExitHandler
  /** Completes the pending read. */
  private wakeReader = noop
  /** Resumes the handler's stream if it is waiting for buffer space. */
  private resumeWriter = noop
  private readonly setTimer: SetTimer
  private cancelIdleTimer = noop

  constructor(
    { client, isOperator, account, requestBytes, encode }: StreamRead,
    memory: Accounts,
    close: () => void,
    onUnreadExit: UnreadExitHandler,
    setTimer: SetTimer
  ) {
    this.owner = { client, isOperator }
    this.account = account
    this.memory = memory
    const isStandard = client.startsWith(ANONYMOUS_CLIENTS)
    this.fixedBytes = OVERHEAD.stream + 2 * requestBytes + (isStandard ? OVERHEAD.standardCall : 0)
    this.copies = isStandard ? 3 : 1
    this.updateCharge()
    this.encode = encode
    this.close = close
    this.onUnreadExit = onUnreadExit
    this.setTimer = setTimer
  }

  private updateCharge(): void {
    const bytes = this.fixedBytes && this.fixedBytes + this.copies * this.buffer.bytes
    this.memory.charge(this.account, "streams", bytes - this.chargedBytes)
    this.chargedBytes = bytes
  }

  /** Once its client's streams have used their share, a stream buffers one item at a time. */
  private get mustWait(): boolean {
    const { buffer, memory, account } = this
    return buffer.isFull || (buffer.size > 0 && !memory.hasRoom(account, "waiting"))
  }

  /** Starts the handler's stream, and returns its fiber. */
  run(start: StreamStarter, context: Context.Context<never>): Fiber.Fiber<void, HandlerError> {
    const started = Effect.suspend(() => start(this.response))
    const items = Stream.unwrap(Effect.tap(started, this.sendHeaders))
    const written = Stream.runForEachArray(items, (chunk) => this.write(chunk, 0))
    // The `Scope` in `context` closes when the first read returns, so the stream needs its own.
    this.fiber = Effect.runForkWith(context)(Effect.scoped(written))
    this.fiber.addObserver((exit) => {
      this.exit ??= exit
      this.wakeReader()
    })
    return this.fiber
  }

  /** Sends the headers that the handler has set, without waiting for the first item. */
  private readonly sendHeaders = Effect.sync(() => {
    if (this.response.headers.length === 0) return
    this.response.hasSentHeaders = true
    this.areHeadersDue = true
    this.wakeReader()
  })

  /** Restarts the idle timeout. */
  keepAlive(): void {
    this.cancelIdleTimer()
    this.cancelIdleTimer = this.setTimer(this.close, STREAM_IDLE_MS_MAX)
  }

  /** Acknowledges `received` items, and waits up to `STREAM_WAIT_MS` for further items. */
  read({ received, response }: StreamRead): Effect.Effect<StreamBatch, HandlerError> {
    return Effect.callback((resume) => {
      // A new read means that the client has abandoned any earlier read.
      this.wakeReader()
      if (!this.buffer.acknowledge(received)) return resume(STREAM_LOST)
      this.updateCharge()
      this.resumeWriter()
      const respond = (): void => {
        stop()
        this.areHeadersDue = false
        resume(this.next(response, received))
      }
      const cancelTimer = this.setTimer(respond, STREAM_WAIT_MS)
      const stop = (): void => {
        cancelTimer()
        if (this.wakeReader === respond) this.wakeReader = noop
      }
      this.wakeReader = respond
      if (this.buffer.size > 0 || this.exit !== undefined || this.areHeadersDue) respond()
      return Effect.sync(stop)
    })
  }

  /** Interrupts the handler's stream and withholds its items. The next read learns the reason. */
  revoke(denial: HandlerError): void {
    this.denial = denial
    this.exit ??= Exit.void
    this.fiber?.interruptUnsafe()
    this.wakeReader()
  }

  /** Closes the stream and completes any pending read. */
  end(): void {
    this.exit ??= Exit.void
    this.wakeReader()
    this.stop()
  }

  /** Interrupts the handler's stream. */
  stop(): void {
    this.fixedBytes = 0
    this.updateCharge()
    this.cancelIdleTimer()
    this.fiber?.addObserver(this.onUnreadExit)
    this.fiber?.interruptUnsafe()
  }

  private next(response: CallResponse, received: number): Effect.Effect<StreamBatch, HandlerError> {
    if (this.denial !== undefined) {
      this.close()
      return Effect.fail(this.denial)
    }
    const items = this.buffer.next()
    const exit = items.length < this.buffer.size ? undefined : this.exit
    const isFailure = exit !== undefined && Exit.isFailure(exit)
    // Deliver the remaining items first. The next read then receives the error.
    const isLast = exit !== undefined && !(isFailure && items.length > 0)
    // Repeat the headers until an item is acknowledged, because any response may be lost. The last
    // response also has them, so that the stream's error includes them.
    if (isLast || (received === 0 && this.response.hasSentHeaders))
      for (const header of this.response.headers) response.header(...header)
    if (!isLast) return Effect.succeed({ items, ended: false })
    // The stream can close before the client has received this last response. If the response is
    // lost, the client retries the same call, and the node answers from its cache of replies.
    if (isFailure) this.onUnreadExit = noop
    this.close()
    for (const trailer of this.response.trailers) response.trailer(...trailer)
    return isFailure ? Effect.failCause(exit.cause) : Effect.succeed({ items, ended: true })
  }

  private write(items: ReadonlyArray<object>, from: number): Effect.Effect<void, HandlerError> {
    return Effect.suspend(() => {
      mark("feature: streams")
      this.response.hasSentHeaders = true
      let i = from
      const { memory, account } = this
      while (i < items.length && !this.mustWait) {
        const item = this.encode(items[i++]!)
        // An item's size is unknown until it exists, and waiting would then not free it.
        const length = this.copies * item.length
        if (!memory.hasRoom(account, "item", length) || !memory.admit(account, "started", length)) {
          const detail = memory.explain(account)
          return Effect.fail(new HandlerError({ code: "resource_exhausted", detail }))
        }
        this.buffer.add(item)
        this.updateCharge()
      }
      this.wakeReader()
      // The handler must not produce an item that would wait outside of the account.
      if (i === items.length) return this.mustWait ? this.awaitCapacity : Effect.void
      return Effect.andThen(this.awaitCapacity, this.write(items, i))
    })
  }

  private readonly awaitCapacity = Effect.callback<void>((resume) => {
    this.resumeWriter = () => {
      if (!this.mustWait) resume(Effect.void)
    }
    // A read may have freed space since `write` found the buffer full.
    this.resumeWriter()
    return Effect.sync(() => {
      this.resumeWriter = noop
    })
  })
}

const STREAM_LOST = Effect.fail(
  new HandlerError({
    code: "unavailable",
    detail: "stream no longer exists: it has ended or was idle, or the node restarted"
  })
)

export interface OpenStreamsOptions {
  /** The clients' accounts. A mock has none, so only each stream's buffer is bounded. */
  readonly memory?: Accounts
  /** Logs a defect that cannot fail a read, because the stream has already been closed. */
  readonly onLateDefect?: (error: Error) => void
  /** Returns why the node's newest epoch denies a stream to its owner, if it does. */
  readonly checkOwner?: (owner: StreamOwner) => string | undefined
  /** Defaults to real time. */
  readonly setTimer?: SetTimer
}

/** The open streams of one node, by stream ID and client. */
export class OpenStreams {
  private readonly open = new Map<string, OpenStream>()
  /** The running fibers, including those of closed streams whose finalizers have not finished. */
  private readonly fibers = new Set<Fiber.Fiber<void, HandlerError>>()
  private readonly onUnreadExit: UnreadExitHandler
  private readonly options: OpenStreamsOptions
  private readonly memory: Accounts
  private stopped = false

  constructor(options: OpenStreamsOptions = {}) {
    this.onUnreadExit = (exit) => reportDefect(exit, options.onLateDefect ?? noop)
    this.options = options
    this.memory = options.memory ?? NO_ACCOUNTS
  }

  get count(): number {
    return this.open.size
  }

  /** Waits for the next items. Returns `"stopped"` for a new stream once the node stops. */
  read(request: StreamRead): Effect.Effect<StreamBatch | "stopped", HandlerError> {
    return Effect.withFiber((fiber): Effect.Effect<StreamBatch | "stopped", HandlerError> => {
      const { start } = request
      const id = toKey(request)
      let open = this.open.get(id)
      if (open === undefined) {
        if (start === undefined) return STREAM_LOST
        // An old epoch still accepts its own clients while it finishes its calls.
        const denial = this.getDenial(request)
        if (denial !== undefined) return Effect.fail(denial)
        if (this.stopped) return Effect.succeed("stopped")
        const { setTimer = setRealTimer } = this.options
        const close = () => this.end(request)
        open = new OpenStream(request, this.memory, close, this.onUnreadExit, setTimer)
        this.open.set(id, open)
        const running = open.run(start, fiber.context)
        this.fibers.add(running)
        running.addObserver(() => this.fibers.delete(running))
      }
      open.keepAlive()
      return open.read(request)
    })
  }

  /** Ends the streams that `checkOwner` now denies. Call it when the node learns of an epoch. */
  review(): void {
    for (const open of [...this.open.values()]) {
      const denial = this.getDenial(open.owner)
      if (denial !== undefined) open.revoke(denial)
    }
  }

  private getDenial(owner: StreamOwner): HandlerError | undefined {
    const detail = this.options.checkOwner?.(owner)
    return detail === undefined
      ? undefined
      : new HandlerError({ code: "permission_denied", detail })
  }

  /** Keeps a stream open while its client is still processing earlier items. */
  keepAlive(name: StreamName): StreamBatch {
    this.open.get(toKey(name))?.keepAlive()
    return EMPTY_BATCH
  }

  end(name: StreamName): StreamBatch {
    const id = toKey(name)
    const open = this.open.get(id)
    this.open.delete(id)
    open?.end()
    return EMPTY_BATCH
  }

  /** Interrupts all streams and waits for them to finish. */
  readonly stop: Effect.Effect<void> = Effect.suspend(() => {
    this.stopped = true
    for (const open of [...this.open.values()]) open.stop()
    this.open.clear()
    return Fiber.awaitAll([...this.fibers])
  })
}

/** The Effect service through which a streaming method reaches its node's open streams. */
export class HandlerStreams extends Context.Service<HandlerStreams, OpenStreams>()(
  "quorate/HandlerStreams"
) {}
