import { createRouterTransport } from "@connectrpc/connect"
import { describe, expect, it } from "@effect/vitest"
import { Clock, Deferred, Effect, Fiber, Layer, Stream } from "effect"
import { TestClock } from "effect/testing"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import type { CallError } from "../../src/client/effect/CallError.ts"
import * as ConnectQuorum from "../../src/platform-node/ConnectQuorum.ts"
import { client } from "../../src/protocol/stateMachine/client.ts"
import * as Interceptor from "../../src/runtime/Interceptor.ts"
import { STREAM_WAIT_MS } from "../../src/server/streamBuffer.ts"
import { eventually } from "../support/eventually.ts"
import { Feed as FeedDescriptor } from "../support/golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { Kv } from "../support/golden/ts/kv/v1/kv_quorate.ts"
import { unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const TIMEOUT_MS = 600_000
const OPTIONS = { timeout: TIMEOUT_MS }
const Clients = Layer.mergeAll(Feed.layer, Kv.layer, ReliableBroadcast.layer, Paxos.layer)
type Call = Effect.Effect<unknown, unknown, Layer.Success<typeof Clients>>

/** Starts `call` with clients of three nodes, which run `protocol` or else are down. */
const fork = Effect.fnUntraced(function* (
  call: Call,
  protocol?: Parameters<SocketGroup["node"]>[1]
) {
  const group = yield* SocketGroup.effect({ network: "memory" })
  if (protocol) for (const id of group.ids) yield* Layer.build(group.node(id, protocol))
  const clients = yield* Layer.build(Layer.provide(Clients, group.client))
  return yield* Effect.forkChild(Effect.provide(call, clients))
})
const until = (check: () => boolean) => Effect.promise(() => eventually(check))

const store = client(Store, Paxos)
const silent = () =>
  createRouterTransport(({ rpc }) => rpc(FeedDescriptor.method.total, () => new Promise(() => {})))
const total = Feed.use((feed) => feed.total({}, OPTIONS))
const drain = Stream.runDrain

describe("the timeout option", () => {
  it.effect.each<[string, Call, number?]>([
    ["a single-node call", Kv.use((kv) => kv.plain(1, {}, OPTIONS))],
    ["a quorum call", total],
    ["an intercepted call", Interceptor.around((call, next) => next(call))(total)],
    ["a multiparty call", ReliableBroadcast.use((rb) => rb.broadcast({}, OPTIONS))],
    ["a stream of replies", Feed.use((feed) => drain(feed.total.replies({}, OPTIONS)))],
    ["a correctable", Feed.use((feed) => drain(feed.total.correctable({}, OPTIONS)))],
    ["a node's stream", Feed.use((feed) => drain(feed.follow(1, {}, OPTIONS))), STREAM_WAIT_MS],
    ["a merged stream", Feed.use((feed) => drain(feed.watch({}, OPTIONS))), STREAM_WAIT_MS],
    ["a replicated write", store.put({}, OPTIONS)],
    ["a replicated read", store.get({}, OPTIONS)],
    ["a stale read", store.get({}, { ...OPTIONS, stale: true })],
    [
      "a ConnectQuorum call",
      ConnectQuorum.make(FeedDescriptor, [silent(), silent(), silent()]).total({}, OPTIONS)
    ]
  ])("ends %s when the test clock reaches it", ([, call, extraMs = 0]) =>
    Effect.gen(function* () {
      const fiber = yield* fork(Effect.zip(Effect.flip(call), Clock.currentTimeMillis))
      yield* TestClock.adjust("1 hour")
      expect(yield* Fiber.join(fiber)).toMatchObject([
        { code: "deadline_exceeded" },
        TIMEOUT_MS + extraMs
      ])
    })
  )

  it.effect("reports the outcomes of a call that the test clock ends, and stops its handlers", () =>
    Effect.gen(function* () {
      let running = 0
      const handler = Effect.acquireUseRelease(
        Effect.sync(() => running++),
        () => Effect.never,
        () => Effect.sync(() => running--)
      )
      const Hanging = Kv.protocol({ ...unusedHandlers, read: () => handler })
      const fiber = yield* fork(Effect.flip(Kv.use((kv) => kv.read({}, OPTIONS))), Hanging)
      yield* until(() => running === 3)
      yield* TestClock.adjust(TIMEOUT_MS)
      const { outcomes } = (yield* Fiber.join(fiber)) as CallError
      expect(outcomes.map(({ detail }) => detail)).toEqual(new Array(3).fill("awaiting reply"))
      yield* until(() => running === 0)
    })
  )

  it.effect("does not end a connected node's stream, however far the test clock advances", () =>
    Effect.gen(function* () {
      let isOpen = false
      const released = yield* Deferred.make<void>()
      const follow = () => {
        isOpen = true
        return Stream.fromEffect(Effect.as(Deferred.await(released), { number: 1 }))
      }
      const Slow = Feed.protocol({ follow, watch: follow, total: ({ wait }) => wait })
      const fiber = yield* fork(
        Feed.use((feed) => Stream.runCollect(feed.follow(1, {}, OPTIONS))),
        Slow
      )
      yield* until(() => isOpen)
      yield* TestClock.adjust("2 hours")
      yield* Deferred.succeed(released, undefined)
      expect(yield* Fiber.join(fiber)).toMatchObject([{ number: 1 }])
    })
  )
})
