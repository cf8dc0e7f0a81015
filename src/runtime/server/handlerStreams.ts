/**
 * Runs the streams that handlers return. Clients read them with one call after the other; a call
 * waits until there are items. So a stream needs nothing of links and of the engine, and survives
 * whatever a call survives.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Fiber from "effect/Fiber"
import * as Stream from "effect/Stream"
import { hexOf } from "../../base/bytes.ts"
import { mayHold } from "../../base/fairShare.ts"
import { LIMITS } from "../../base/limits.ts"
import { StreamBuffer } from "../../replica/streamBuffer.ts"
import { Failed } from "../protocol/HandlerError.ts"

/** The next items, encoded. `ended`: they are the last ones. */
export interface Items {
  readonly items: ReadonlyArray<Uint8Array>
  readonly ended: boolean
}
const NOTHING: Items = { items: [], ended: false }

/** A call that reads a stream. */
export interface Reading {
  /** The name of the stream. */
  readonly stream: Uint8Array
  /** The key of the client that calls. */
  readonly client: string
  /** The client has the items up to this number. */
  readonly received: number
  /** Makes the stream. Absent: an earlier call has made it. */
  readonly start: (() => Stream.Stream<object, Failed>) | undefined
  readonly encode: (item: object) => Uint8Array
}

const nothing = (): void => {}

/** A stream that runs, and the call that waits for its items, if any. */
class OpenStream {
  readonly client: string
  private readonly encode: Reading["encode"]
  private readonly buffer = new StreamBuffer(LIMITS.streamBytesMax)
  private readonly close: () => void
  private fiber: Fiber.Fiber<void, Failed> | undefined
  /** How the handler's stream has ended. */
  private exit: Exit.Exit<void, Failed> | undefined
  /** Answers the call that waits. */
  private answer = nothing
  /** Lets the handler's stream go on, which waits for room. */
  private goOn = nothing
  private idle: ReturnType<typeof setTimeout> | undefined

  constructor({ client, encode }: Reading, close: () => void) {
    this.client = client
    this.encode = encode
    this.close = close
  }

  run(items: Stream.Stream<object, Failed>, context: Context.Context<never>): void {
    const written = Stream.runForEachArray(items, (some) => this.write(some, 0))
    this.fiber = Effect.runForkWith(context)(written)
    this.fiber.addObserver((exit) => {
      this.exit ??= exit
      this.answer()
    })
  }

  /** The client is there. */
  keep(): void {
    clearTimeout(this.idle)
    this.idle = setTimeout(this.close, LIMITS.streamIdleMsMax)
  }

  /** Waits for the items after number `received`, but not for long. */
  read(received: number): Effect.Effect<Items, Failed> {
    return Effect.callback((resume) => {
      // The client has given up an older call.
      this.answer()
      if (!this.buffer.acknowledge(received)) return resume(LOST)
      this.goOn()
      const answer = (): void => {
        stop()
        resume(this.next())
      }
      const timer = setTimeout(answer, LIMITS.streamWaitMs)
      const stop = (): void => {
        clearTimeout(timer)
        if (this.answer === answer) this.answer = nothing
      }
      this.answer = answer
      if (this.buffer.size > 0 || this.exit !== undefined) answer()
      return Effect.sync(stop)
    })
  }

  /** The client reads no more. */
  end(): void {
    this.exit ??= Exit.void
    this.answer()
    this.stop()
  }

  /** Interrupts the handler's stream, and returns its fiber. */
  stop(): Fiber.Fiber<void, Failed> | undefined {
    clearTimeout(this.idle)
    this.fiber?.interruptUnsafe()
    return this.fiber
  }

  private next(): Effect.Effect<Items, Failed> {
    const items = this.buffer.next()
    const exit = items.length < this.buffer.size ? undefined : this.exit
    const isFailure = exit !== undefined && Exit.isFailure(exit)
    // The error comes after the last item.
    if (exit === undefined || (isFailure && items.length > 0))
      return Effect.succeed({ items, ended: false })
    // The session of the call keeps its answer for as long as the client may need it.
    this.close()
    return isFailure ? Effect.failCause(exit.cause) : Effect.succeed({ items, ended: true })
  }

  private write(items: ReadonlyArray<object>, from: number): Effect.Effect<void> {
    return Effect.suspend(() => {
      let i = from
      while (i < items.length && !this.buffer.full) this.buffer.add(this.encode(items[i++]!))
      this.answer()
      if (i === items.length) return Effect.void
      return Effect.andThen(this.room, this.write(items, i))
    })
  }

  private readonly room = Effect.callback<void>((resume) => {
    this.goOn = () => {
      if (!this.buffer.full) resume(Effect.void)
    }
    // The client may have read since there was no room.
    this.goOn()
    return Effect.sync(() => {
      this.goOn = nothing
    })
  })
}

const LOST = Effect.fail(
  new Failed({
    code: "unavailable",
    detail: "this node no longer has the stream: it has restarted, or nobody read for too long"
  })
)

/** The streams of one node, by name. */
export class OpenStreams {
  private readonly open = new Map<string, OpenStream>()
  private stopped = false

  get count(): number {
    return this.open.size
  }

  /** Waits for the next items. Returns `"full"` if there is no room for another stream. */
  read(reading: Reading): Effect.Effect<Items | "full", Failed> {
    return Effect.withFiber((fiber): Effect.Effect<Items | "full", Failed> => {
      const { stream, client, received, start } = reading
      const name = hexOf(stream)
      let open = this.open.get(name)
      if (open === undefined) {
        if (start === undefined) return LOST
        if (this.stopped || this.isFullFor(client)) return Effect.succeed("full")
        open = new OpenStream(reading, () => this.end(stream))
        this.open.set(name, open)
        open.run(Stream.suspend(start), fiber.context)
      }
      open.keep()
      return open.read(received)
    })
  }

  private isFullFor(client: string): boolean {
    const own = () => [...this.open.values()].filter((open) => open.client === client).length
    return !mayHold(this.open.size, LIMITS.streamsMax, own)
  }

  /** The client is busy with the items that it has. */
  keep(stream: Uint8Array): Items {
    this.open.get(hexOf(stream))?.keep()
    return NOTHING
  }

  end(stream: Uint8Array): Items {
    const name = hexOf(stream)
    const open = this.open.get(name)
    this.open.delete(name)
    open?.end()
    return NOTHING
  }

  /** Interrupts all streams, and waits until they have ended. */
  readonly stop: Effect.Effect<void> = Effect.suspend(() => {
    this.stopped = true
    const fibers = [...this.open.values()].flatMap((open) => open.stop() ?? [])
    this.open.clear()
    return Fiber.awaitAll(fibers)
  })
}

/** The streams of the node that runs the handler. */
export class HandlerStreams extends Context.Service<HandlerStreams, OpenStreams>()(
  "quorate/HandlerStreams"
) {}
