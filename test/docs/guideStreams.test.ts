/** Runs the code samples in docs/guides/streaming.md. */
import { assert, it } from "@effect/vitest"
import { Context, Effect, Layer, PubSub, Stream } from "effect"
import { HandlerError, Quorum } from "quorate"
import { Replica } from "quorate/runtime"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { Kv } from "../support/golden/ts/kv/v1/kv_quorate.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

class News extends Context.Service<News, PubSub.PubSub<{ readonly text: string }>>()("News") {}

const FeedNode = Feed.protocol({
  // The client receives a `HandlerError` after any items that preceded it.
  watch: ({ message }) =>
    message.name === ""
      ? Stream.fail(new HandlerError({ code: "invalid_argument", detail: "no topic" }))
      : Stream.unwrap(Effect.map(News, Stream.fromPubSub)),
  follow: ({ message }) =>
    Stream.range(message.from, message.from + 9).pipe(Stream.map((number) => ({ number }))),
  total: ({ wait }) => wait
})

const streams = Effect.gen(function* () {
  const feed = yield* Feed
  // A QUORUM method merges the streams of all nodes. Each item includes its sender.
  const news = yield* feed.watch({ name: "a" }).pipe(Stream.take(3), Stream.runCollect)
  // An RPC method streams from a single node.
  const ten = yield* feed.follow(1, { from: 5 }).pipe(Stream.runCollect)
  return { news, ten }
})

it.live("streaming calls deliver the items that the handlers emit", () =>
  Effect.gen(function* () {
    const group = yield* SocketGroup.effect({ network: "memory", size: 3 })
    const news = yield* PubSub.unbounded<{ readonly text: string }>({ replay: 1 })
    yield* PubSub.publish(news, { text: "new" })
    for (const id of [1, 2, 3]) {
      const node = Replica.layer(FeedNode).pipe(
        Layer.provide(Layer.succeed(News, news)),
        Layer.provide(group.member(id))
      )
      yield* Layer.build(Layer.fresh(node))
    }
    const { news: read, ten } = yield* Effect.provide(
      streams,
      Feed.layer.pipe(Layer.provide(group.client))
    )
    assert.deepEqual([read.length, read[0]!.message.text], [3, "new"])
    assert.deepEqual([ten.length, ten[0]!.number], [10, 5])
  }).pipe(Effect.scoped)
)

const corrected = Effect.gen(function* () {
  const kv = yield* Kv
  const results = kv.read.correctable({ key: "a" })
  return yield* results.pipe(
    Stream.map(({ result, level, isFinal }) => {
      const times = result.map(({ message }) => message.labels["time"]!)
      return `${times.sort().at(-1)} at level ${level}${isFinal ? " (final)" : ""}`
    }),
    Stream.runCollect
  )
})

it.effect("a correctable call emits a better result at each level", () =>
  Effect.gen(function* () {
    assert.deepEqual(yield* corrected, [
      "10:00 at level 1",
      "10:05 at level 2",
      "10:05 at level 3 (final)"
    ])
  }).pipe(
    Effect.provide(
      Kv.mock({ read: (_, node) => ({ labels: { time: node === 2 ? "10:05" : "10:00" } }) })
    )
  )
)

const Adding = Feed.protocol({
  // Each node streams its local values.
  watch: ({ message, self }) =>
    Stream.range(1, message.from).pipe(Stream.map((number) => ({ number: number * self }))),
  follow: () => Stream.empty,
  // Each node reads every node's stream, including its own.
  total: ({ message, reply }) =>
    Effect.gen(function* () {
      const { watch } = yield* Feed
      const numbers = Stream.map(watch(message), (vote) => vote.message.number)
      return reply({ number: yield* Stream.runSum(numbers) })
    }).pipe(
      Effect.catchTag("CallError", ({ message }) =>
        Effect.fail(new HandlerError({ code: "unavailable", detail: message }))
      )
    )
})

it.live("a handler can consume the streams of all nodes within a call", () =>
  Effect.gen(function* () {
    const group = yield* SocketGroup.effect({ network: "memory", size: 3 })
    for (const id of [1, 2, 3]) {
      const member = group.member(id)
      const node = Replica.layer(Adding).pipe(Layer.provide(member))
      yield* Layer.build(Layer.fresh(node))
    }
    const totals = yield* Feed.use(({ total }) =>
      total({ from: 1_000 }, { ...LONG_TIMEOUT, policy: Quorum.all() })
    ).pipe(Effect.provide(Feed.layer.pipe(Layer.provide(group.client))))
    const sum = (1 + 2 + 3) * 500_500
    assert.deepEqual(
      totals.map(({ message }) => message.number),
      [sum, sum, sum]
    )
  }).pipe(Effect.scoped)
)
