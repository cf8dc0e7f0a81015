import { expect, it } from "@effect/vitest"
import { Context, Effect, Stream } from "effect"
import { Memory } from "../base/memory.ts"
import { ResponseBuilder } from "../wire/status.ts"
import { HandlerFibers } from "./handlerFibers.ts"
import { HandlerStreams, OpenStreams } from "./handlerStreams.ts"

const name = { stream: new Uint8Array(16), client: "a" }

/** Each case starts a handler that acquires `resource`, and then ends it as a client would. */
const cases = {
  "canceled call": (fibers: HandlerFibers, resource: Effect.Effect<void, never, unknown>) => {
    fibers.start(1, Effect.andThen(resource, Effect.never), undefined, () => {})
    fibers.interrupt(1)
  },
  "closed stream": (fibers: HandlerFibers, resource: Effect.Effect<void, never, unknown>) => {
    const start = () => Effect.as(resource as Effect.Effect<void>, Stream.never)
    const encode = () => new Uint8Array()
    const response = new ResponseBuilder()
    const read = {
      ...name,
      account: name.client,
      memory: new Memory(2 ** 30),
      received: 0,
      requestBytes: 0,
      start,
      encode,
      response
    }
    const open = HandlerStreams.use((streams) => streams.read(read))
    const close = HandlerStreams.useSync((streams) => streams.end(name))
    fibers.start(1, open, undefined, () => {})
    fibers.start(2, close, undefined, () => {})
  }
}

it.effect.each(Object.entries(cases))(
  "stopping the handlers waits for the finalizers of a %s",
  ([, startAndEnd]) =>
    Effect.gen(function* () {
      const streams = new OpenStreams()
      const context = Context.make(HandlerStreams, streams)
      const fibers = new HandlerFibers(context, { annotations: {}, onLateDefect: () => {} })
      let isReleased = false
      const release = Effect.map(Effect.yieldNow, () => (isReleased = true))
      const resource = Effect.addFinalizer(() => release)
      startAndEnd(fibers, resource)
      expect(isReleased).toBe(false)
      yield* Effect.all([fibers.stop, streams.stop])
      expect(isReleased).toBe(true)
    })
)
