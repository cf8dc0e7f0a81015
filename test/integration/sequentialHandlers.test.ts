/** Serializing one client's handlers (src/protocol/Sequential.ts). */
import { assert, describe, it } from "@effect/vitest"
import { Context, Deferred, Effect, Fiber, Layer } from "effect"
import { HandlerError, Interceptor } from "../../src/index.ts"
import * as Sequential from "../../src/protocol/Sequential.ts"
import {
  type HandlerFunction,
  MAYBE_PER_CLIENT,
  type MaybePerClient
} from "../../src/server/engine/types/protocol.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { type NetworkKind, SocketGroup } from "../support/sockets/socketGroup.ts"

const CALLS = 20
const count = (text: string) => Number(text.slice(1))

describe.each<NetworkKind>(["memory", "http2", "tcp"])("over %s", (kind) => {
  it.live("Sequential.perClient runs a client's calls in order, each until `release`", () =>
    Effect.gen(function* () {
      const begun: Array<number> = []
      let inside = 0
      let mostInside = 0
      const last = yield* Deferred.make<void>()
      const Ordered = Kv.protocol({
        ...unusedHandlers,
        read: ({ message, reply }) =>
          Sequential.perClient(
            Effect.gen(function* () {
              begun.push(count(message.key))
              mostInside = Math.max(mostInside, ++inside)
              yield* Effect.yieldNow
              inside--
              if (begun.length === CALLS) yield* Deferred.succeed(last, undefined)
              yield* Sequential.release
              // This would deadlock if `release` did not let the next handler start.
              yield* Deferred.await(last)
              return reply({})
            })
          )
      })
      const group = yield* SocketGroup.effect({ network: kind, size: 1, f: 0 })
      yield* Layer.build(group.node(1, Ordered))
      yield* Kv.use((it) =>
        Effect.forEach(
          Array.from({ length: CALLS }, (_, i) => i),
          (i) => it.read({ key: `k${i}` }, LONG_TIMEOUT),
          { concurrency: "unbounded" }
        )
      ).pipe(Effect.provide(Layer.provide(Kv.layer, group.client)))
      assert.strictEqual(mostInside, 1)
      assert.deepStrictEqual(
        begun,
        Array.from({ length: CALLS }, (_, i) => i)
      )
    }).pipe(Effect.scoped)
  )
})

describe("Sequential.perClient behind server interceptors", () => {
  const pass: Interceptor.ServerInterceptor = (call, next) => next(call)

  it.live("keeps the order of arrival, and neither delays nor waits for other calls", () =>
    Effect.gen(function* () {
      const begun: Array<string> = []
      const admitFirst = yield* Deferred.make<void>()
      const lastBegan = yield* Deferred.make<void>()
      const Ordered = Kv.protocol({
        ...unusedHandlers,
        read: ({ message: { key }, reply }) =>
          Sequential.perClient(
            Effect.gen(function* () {
              begun.push(key)
              if (key === "last") yield* Deferred.succeed(lastBegan, undefined)
              return reply({})
            })
          ),
        plain: ({ message: { key }, reply }) =>
          key === "slow" ? Effect.as(Deferred.await(lastBegan), reply({})) : reply({})
      })
      const guard: Interceptor.ServerInterceptor = (call, next) => {
        const { key } = call.request as { readonly key: string }
        if (key === "rejected") return new HandlerError({ code: "aborted", detail: "rejected" })
        if (key === "released") return Effect.andThen(Sequential.release, next(call))
        if (key === "first") return Effect.andThen(Deferred.await(admitFirst), next(call))
        return key === "inner" ? Sequential.perClient(next(call)) : next(call)
      }
      const group = yield* SocketGroup.effect({ network: "memory", size: 1, f: 0 })
      const Guarded = Interceptor.protocol(Interceptor.protocol(Ordered, pass, guard), pass)
      yield* Layer.build(group.node(1, Guarded))
      const kv = Context.get(yield* Layer.build(Layer.provide(Kv.layer, group.client)), Kv)
      const read = (key: string) => kv.read({ key }, LONG_TIMEOUT)
      const plain = (key: string) => kv.plain(1, { key }, LONG_TIMEOUT)
      const calls = [
        read("first"),
        Effect.flip(read("rejected")),
        plain("slow"),
        read("second"),
        Effect.tap(plain("inner"), () => Effect.sync(() => assert.include(begun, "second"))),
        read("last")
      ]
      const pending = yield* Effect.forkChild(Effect.all(calls, { concurrency: "unbounded" }), {
        startImmediately: true
      })
      // These calls arrive last, and complete while the first call is still in its interceptor.
      yield* plain("fast")
      yield* read("released")
      assert.deepStrictEqual(begun, ["released"])
      yield* Deferred.succeed(admitFirst, undefined)
      yield* Fiber.join(pending)
      assert.deepStrictEqual(begun, ["released", "first", "second", "last"])
    }).pipe(Effect.scoped)
  )

  it("does not suspend in a runner that has no per-client queues", () => {
    const plain = () => Sequential.perClient(Effect.succeed([]))
    const { spec } = Interceptor.protocol(Kv.protocol({ ...unusedHandlers, plain }), pass)
    const handler = spec.methods.find(({ name }) => name === "plain")!.handler as HandlerFunction
    const result = handler({ message: {}, metadata: {}, call: { client: "" } }) as MaybePerClient
    const { effect } = result[MAYBE_PER_CLIENT]()
    assert.deepStrictEqual(Effect.runSync(Effect.scoped(effect as Effect.Effect<unknown>)), [])
  })
})
