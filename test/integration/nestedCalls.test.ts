/** Handlers that call their own group, including the node that they run on. */
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { assert, describe, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import * as Replica from "../../src/runtime/host/Replica.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv as KvDescriptor } from "../support/golden/ts/kv/v1/kv_pb.ts"
import { Kv } from "../support/golden/ts/kv/v1/kv_quorate.ts"
import { Nested } from "../support/protocols/nestedCalls.ts"
import { unusedHandlers } from "../support/protocols/services.ts"
import { type NetworkKind, SocketGroup } from "../support/sockets/socketGroup.ts"

describe.each<NetworkKind>(["memory", "http2", "tcp", "unary"])("over %s", (kind) => {
  it.live("a handler can make quorum calls whose handlers make further calls", () =>
    Effect.gen(function* () {
      const socketGroup = yield* SocketGroup.effect({ network: kind, size: 3 })
      const links = new Set<string>()
      const counting = (id: number) =>
        socketGroup.member(id, {
          wrapTransport: (transport) => ({
            ...transport,
            dial: (address, events) => {
              links.add(`${id} ${address}`)
              return transport.dial(address, events)
            }
          })
        })
      for (const id of [1, 2, 3]) {
        const node = Replica.layer(Nested).pipe(Layer.provide(counting(id)))
        yield* Layer.build(Layer.fresh(node))
      }
      const { seen, last } = yield* Kv.use((kv) =>
        Effect.forEach(
          Array.from({ length: 30 }, (_, i) => 1 + (i % 3)),
          (id) => kv.plain(id, { key: "" }, LONG_TIMEOUT),
          { concurrency: "unbounded" }
        ).pipe(
          Effect.bindTo("seen"),
          Effect.bind("last", () => kv.plain(1, { key: "" }, LONG_TIMEOUT))
        )
      ).pipe(Effect.provide(Layer.provide(Kv.layer, socketGroup.client)))
      for (const { labels } of seen) assert.strictEqual(labels["seen"], "1,2,3")
      assert.strictEqual(last.labels["measured"], "3", "the node itself included")
      // Unary links do not go through `Transport.dial`.
      assert.strictEqual(links.size, kind === "unary" ? 0 : 3, "one link for each pair")
    }).pipe(Effect.scoped)
  )
})

it.live("a handler can distinguish its own node's calls from anonymous clients' calls", () =>
  Effect.gen(function* () {
    const Who = Kv.protocol({
      ...unusedHandlers,
      plain: ({ call, reply }) => reply({ labels: { client: call.client } }),
      read: ({ self, reply }) =>
        Kv.use((kv) => kv.plain(self, {}, LONG_TIMEOUT)).pipe(
          Effect.map(({ labels }) => reply({ labels })),
          Effect.orDie
        )
    })
    const { node, config } = yield* SocketGroup.effect({ network: "http2", size: 1, f: 0 })
    yield* Layer.build(node(1, Who))
    const baseUrl = `http://${config.nodes[0]!.address}`
    const kv = createClient(KvDescriptor, createConnectTransport({ baseUrl, httpVersion: "2" }))
    const [own, plain] = yield* Effect.promise(() =>
      Promise.all([kv.read({}, LONG_TIMEOUT), kv.plain({}, LONG_TIMEOUT)])
    )
    assert.deepEqual(
      [own.labels, plain.labels],
      [{ client: "local" }, { client: "anonymous clients" }]
    )
  }).pipe(Effect.scoped)
)
