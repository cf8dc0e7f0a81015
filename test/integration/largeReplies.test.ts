/** A client that keeps reading receives all of its replies, however many are ready at once. */
import { assert, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import * as Quorum from "../../src/quorum/Policy.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const [COUNT, BYTES] = [30, 900_000]

it.live("a client receives many large replies that a node produces in one turn", () =>
  Effect.gen(function* () {
    const { node, client } = yield* SocketGroup.effect({ network: "memory", size: 3 })
    yield* Layer.build(
      node(
        1,
        Kv.protocol({
          ...unusedHandlers,
          read: ({ reply }) => reply({ value: new Uint8Array(BYTES) })
        })
      )
    )
    const read = Kv.use((kv) =>
      kv.read({ key: "large" }, { ...LONG_TIMEOUT, policy: Quorum.first() })
    )
    const answers = yield* Effect.all(
      Array.from({ length: COUNT }, () => read),
      { concurrency: "unbounded" }
    ).pipe(Effect.provide(Kv.layer.pipe(Layer.provide(client))))
    assert.deepStrictEqual(
      answers.map(({ value }) => value.length),
      Array(COUNT).fill(BYTES)
    )
  }).pipe(Effect.scoped)
)
