/** Serializing one client's handlers (src/runtime/protocol/Sequential.ts). */
import { assert, describe, it } from "@effect/vitest"
import { Deferred, Effect, Layer } from "effect"
import * as Sequential from "../../src/runtime/protocol/Sequential.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { type NetworkKind, SocketGroup } from "../support/sockets/socketGroup.ts"

const CALLS = 20
const count = (text: string) => Number(text.slice(1))

describe.each<NetworkKind>(["memory", "http2", "tcp", "unary"])("over %s", (kind) => {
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
      // Unary calls may arrive in any order.
      const order = kind === "unary" ? begun.toSorted((a, b) => a - b) : begun
      assert.deepStrictEqual(
        order,
        Array.from({ length: CALLS }, (_, i) => i)
      )
    }).pipe(Effect.scoped)
  )
})
