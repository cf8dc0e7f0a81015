/** Runs the code samples in docs/guides/metadata-and-interceptors.md over HTTP/2. */
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { assert, describe, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { HandlerError, Interceptor } from "quorate"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv as KvDescriptor } from "../support/golden/ts/kv/v1/kv_pb.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const Echo = Kv.protocol({
  ...unusedHandlers,
  plain: ({ message, metadata, reply }) => reply({ labels: { ...metadata, key: message.key } })
})

const Guarded = Interceptor.protocol(Echo, (call, next) =>
  call.metadata["tenant"] === undefined
    ? Effect.fail(new HandlerError({ code: "invalid_argument", detail: "missing tenant" }))
    : next(call)
)

const failures: Array<string> = []
const tenant: Interceptor.ClientInterceptor = (call, next) =>
  next({ ...call, metadata: { ...call.metadata, tenant: "north" } })
const recordFailures: Interceptor.ClientInterceptor = (call, next) =>
  next({
    ...call,
    // Receives each node's reply or failure as it arrives.
    onOutcome: (outcome) => {
      if ("code" in outcome) failures.push(`${call.method} ${outcome.node} ${outcome.code}`)
    }
  })
const retry: Interceptor.ClientInterceptor = (call, next) =>
  Effect.retry(next(call), {
    times: 2,
    while: (error) => error.isRetryable && error.tookEffect === "no"
  })

const program = Kv.use((kv) => kv.plain(1, { key: "a" }, LONG_TIMEOUT)).pipe(
  Effect.provide(Interceptor.layer(tenant, retry, recordFailures))
)

describe("interceptors", () => {
  it.live("apply per layer and per node, and work with Connect clients", () =>
    Effect.gen(function* () {
      const { node, client, config } = yield* SocketGroup.effect({
        network: "http2",
        size: 1,
        f: 0
      })
      yield* Layer.build(node(1, Guarded))
      const kv = Layer.provide(Kv.layer, client)
      assert.deepEqual((yield* Effect.provide(program, kv)).labels, { tenant: "north", key: "a" })
      const refused = Kv.use((it) => Effect.flip(it.plain(1, { key: "a" }, LONG_TIMEOUT)))
      assert.match((yield* Effect.provide(refused, kv)).message, /missing tenant/)
      assert.deepEqual(failures, [])

      const transport = createConnectTransport({
        baseUrl: `http://${config.nodes[0]!.address}`,
        httpVersion: "2",
        interceptors: [
          (next) => (request) => {
            request.header.set("tenant", "south")
            request.header.set("authorization", "for one node only")
            return next(request)
          }
        ]
      })
      const plain = yield* Effect.promise(() =>
        createClient(KvDescriptor, transport).plain({ key: "c" })
      )
      assert.deepEqual(plain.labels, { tenant: "south", key: "c" })
    }).pipe(Effect.scoped)
  )
})
