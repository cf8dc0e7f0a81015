/** Runs the Effect handlers in docs/reference/call-handlers.md over the in-memory transport. */
import { assert, describe, it } from "@effect/vitest"
import { Context, Effect, Layer } from "effect"
import { HandlerError, Quorum, Sequential } from "quorate"
import { Replica } from "quorate/runtime"
import { Simulation } from "quorate/testing"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

class Journal extends Context.Service<
  Journal,
  { readonly append: (line: string) => Effect.Effect<void>; readonly sync: Effect.Effect<void> }
>()("Journal") {}

const Writer = Kv.protocol({
  ...unusedHandlers,
  plain: ({ message, reply }) =>
    Sequential.perClient(
      Effect.gen(function* () {
        const journal = yield* Journal
        yield* journal.append(message.key)
        // Let the client's next Effect start while this Effect waits for the sync.
        yield* Sequential.release
        yield* journal.sync
        return reply({})
      })
    )
})

const Reader = Kv.protocol({
  ...unusedHandlers,
  read: ({ self, reply }) => reply({ labels: { node: `${self}` } }),
  plain: ({ message, reply }) =>
    Effect.gen(function* () {
      const kv = yield* Kv
      // Call every node, including this node.
      const replies = yield* kv.read({ key: message.key }, { policy: Quorum.all() })
      return reply({ labels: { nodes: replies.map((it) => it.message.labels["node"]).join() } })
    }).pipe(
      Effect.catchTag("CallError", ({ message }) =>
        Effect.fail(new HandlerError({ code: "unavailable", detail: message }))
      )
    )
})

describe("handlers that return Effects", () => {
  it.effect("can call mocked services in the simulator", () =>
    Simulation.check(
      Reader,
      { nodes: 3, runs: 3, calls: { plain: [{ key: "a" }] } },
      ({ calls }) =>
        calls.some(({ outcome }) => outcome.kind === "ok")
          ? { holds: true }
          : { holds: false, reason: "no answer" }
    ).pipe(Effect.provide(Kv.mock({ read: (_, node) => ({ labels: { node: `${node}` } }) })))
  )
  it.live("can call every node of their own group", () =>
    Effect.gen(function* () {
      const group = yield* SocketGroup.effect({ network: "memory", size: 3 })
      for (const id of [1, 2, 3]) {
        const member = group.member(id)
        const node = Replica.layer(Reader).pipe(Layer.provide(member))
        yield* Layer.build(Layer.fresh(node))
      }
      const { labels } = yield* Kv.use((kv) => kv.plain(2, { key: "a" }, LONG_TIMEOUT)).pipe(
        Effect.provide(Layer.provide(Kv.layer, group.client))
      )
      assert.strictEqual(labels["nodes"], "1,2,3")
    }).pipe(Effect.scoped)
  )

  it.live("run in call order with Sequential.perClient", () =>
    Effect.gen(function* () {
      const lines: Array<string> = []
      const journal = Layer.succeed(Journal, {
        append: (line) =>
          Effect.andThen(
            Effect.yieldNow,
            Effect.sync(() => void lines.push(line))
          ),
        sync: Effect.yieldNow
      })
      const group = yield* SocketGroup.effect({ network: "memory", size: 1, f: 0 })
      const member = group.member(1)
      const node = Replica.layer(Writer).pipe(Layer.provide([journal, member]))
      yield* Layer.build(node)
      const keys = ["a", "b", "c", "d"]
      yield* Kv.use((kv) =>
        Effect.forEach(keys, (key) => kv.plain(1, { key }, LONG_TIMEOUT), {
          concurrency: "unbounded"
        })
      ).pipe(Effect.provide(Layer.provide(Kv.layer, group.client)))
      assert.deepStrictEqual(lines, keys)
    }).pipe(Effect.scoped)
  )
})
