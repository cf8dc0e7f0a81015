/** Server-streaming methods over every transport. */

import { createClient } from "@connectrpc/connect"
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node"
import { assert, describe, it } from "@effect/vitest"
import { Effect, Exit, Fiber, Layer, Schedule, Scope, Stream } from "effect"
import { HandlerError } from "../../src/protocol/HandlerError.ts"
import * as Quorum from "../../src/quorum/Policy.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { Feed as FeedDescriptor } from "../support/golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { makeMemoryNetwork } from "../support/network/memoryTransport.ts"
import { ReliableBroadcast } from "../support/protocols/services.ts"
import { type NetworkKind, SocketGroup } from "../support/sockets/socketGroup.ts"

const NODES = [1, 2, 3]
const until = (check: () => boolean) => Effect.promise(() => eventually(check))

/** Items of this size trigger backpressure after a few hundred have been sent. */
const LONG = "a".repeat(1_000)

/** Counts the items that one node has produced, and its open streams. */
interface Seen {
  made: number
  open: number
}

/** Emits `from` events, or events indefinitely if `from` is 0. The topic "faulty" then fails. */
const feed = (seen: Seen) => {
  const events = (name: string, from: number, self: number) => {
    const numbers = from === 0 ? Stream.iterate(1, (n) => n + 1) : Stream.range(1, from)
    const made = Stream.map(numbers, (number) => {
      seen.made++
      return { number, text: `${name} ${self}` }
    })
    const all =
      name === "faulty"
        ? Stream.concat(
            made,
            Stream.fail(new HandlerError({ code: "aborted", detail: "as planned" }))
          )
        : made
    return Stream.ensuring(
      all,
      Effect.sync(() => {
        seen.open--
      })
    )
  }
  return Feed.protocol({
    watch: ({ message, self }) => {
      seen.open++
      return events(message.name, message.from, self)
    },
    follow: ({ message, self }) =>
      Effect.sync(() => {
        seen.open++
        return events(message.name, message.from, self)
      }),
    total: ({ wait }) => wait
  })
}

const start = Effect.fnUntraced(function* (kind: NetworkKind, memory = makeMemoryNetwork()) {
  const group = yield* SocketGroup.effect({ network: kind, size: NODES.length, memory })
  const seen = NODES.map((): Seen => ({ made: 0, open: 0 }))
  for (const id of NODES) yield* Layer.build(group.node(id, feed(seen[id - 1]!)))
  return { seen, group, client: Feed.layer.pipe(Layer.provide(group.client)) }
})

const KINDS: ReadonlyArray<NetworkKind> = ["memory", "http2", "tcp", "unary"]

describe.each(KINDS)("a stream over %s", (kind) => {
  it.live("delivers each node's items in order, reports errors and applies backpressure", () =>
    Effect.gen(function* () {
      const { seen, client } = yield* start(kind)
      yield* Effect.gen(function* () {
        const { watch, follow } = yield* Feed
        const all = yield* Stream.runCollect(watch({ name: "a", from: 500 }))
        for (const node of NODES) {
          const numbers = all.filter(({ from }) => from === node).map((vote) => vote.message.number)
          assert.deepStrictEqual(
            numbers,
            Array.from({ length: 500 }, (_, i) => i + 1)
          )
        }
        const one = yield* Stream.runCollect(follow(2, { name: "b", from: 3 }))
        assert.deepStrictEqual(
          one.map(({ text }) => text),
          ["b 2", "b 2", "b 2"]
        )
        const before: Array<number> = []
        const error = yield* follow(1, { name: "faulty", from: 3 }).pipe(
          Stream.runForEach(({ number }) => Effect.sync(() => before.push(number))),
          Effect.flip
        )
        assert.deepStrictEqual([before, error.code], [[1, 2, 3], "aborted"])
        assert.strictEqual(error.outcomes[0]!.detail, "as planned")
        // A stalled reader applies backpressure, and interrupting it ends the nodes' streams.
        const made = seen.map((it) => it.made)
        const reading = yield* Effect.forkChild(
          Stream.runForEach(watch({ name: LONG }), () => Effect.never)
        )
        yield* until(() => seen.every(({ open }) => open === 1))
        yield* Fiber.interrupt(reading)
        yield* until(() => seen.every(({ open }) => open === 0))
        for (const [i, it] of seen.entries()) assert.isBelow(it.made - made[i]!, 5_000)
      }).pipe(Effect.provide(client))
    }).pipe(Effect.scoped)
  )
})

it.live("a stream neither loses nor duplicates items when links break", () =>
  Effect.gen(function* () {
    const memory = makeMemoryNetwork()
    const { group, client } = yield* start("memory", memory)
    const last = [0, 0, 0]
    const taken = Feed.use(({ watch }) =>
      Stream.runForEach(watch({ name: LONG, from: 1_500 }, LONG_TIMEOUT), ({ from, message }) =>
        Effect.sync(() => {
          assert.strictEqual(message.number, ++last[from - 1]!)
          if (message.number % 500 === 250) memory.cut(group.config.nodes[from - 1]!.address)
        })
      )
    )
    yield* Effect.provide(taken, client)
    assert.deepStrictEqual(last, [1_500, 1_500, 1_500])
  }).pipe(Effect.scoped)
)

it.live("a stream fails with an explanation if its node restarts", () =>
  Effect.gen(function* () {
    const group = yield* SocketGroup.effect({ network: "memory", size: 1, f: 0 })
    const run = Effect.gen(function* () {
      const scope = yield* Scope.make()
      yield* Effect.addFinalizer(() => Scope.close(scope, Exit.void))
      yield* Layer.buildWithScope(group.node(1, feed({ made: 0, open: 0 })), scope)
      return Scope.close(scope, Exit.void)
    })
    const stop = yield* run
    const texts: Array<string> = []
    const reading = yield* Feed.use(({ follow }) =>
      Stream.runForEach(follow(1, { name: "a" }, LONG_TIMEOUT), ({ text }) =>
        Effect.sync(() => texts.push(text))
      )
    ).pipe(
      Effect.provide(Feed.layer.pipe(Layer.provide(group.client))),
      Effect.flip,
      Effect.forkChild
    )
    yield* until(() => texts.length > 0)
    yield* stop
    yield* run
    const { code, message } = yield* Fiber.join(reading)
    assert.strictEqual(code, "unavailable")
    assert.match(message, /stream no longer exists/)
  }).pipe(Effect.scoped)
)

it.live("an added stream method is served by the nodes that have it", () =>
  Effect.gen(function* () {
    const group = yield* SocketGroup.effect({ network: "memory", size: NODES.length })
    const newer = feed({ made: 0, open: 0 })
    const methods = newer.spec.methods.filter(({ isLongPoll }) => isLongPoll !== true)
    const older = { ...newer, spec: { ...newer.spec, methods } }
    for (const id of NODES) yield* Layer.build(group.node(id, id === 3 ? older : newer))
    yield* Effect.gen(function* () {
      const { watch, follow } = yield* Feed
      const senders: Array<number> = []
      const { message } = yield* watch({ name: "a", from: 2 }, LONG_TIMEOUT).pipe(
        Stream.runForEach(({ from }) => Effect.sync(() => senders.push(from))),
        Effect.flip
      )
      assert.deepStrictEqual(senders.sort(), [1, 1, 2, 2])
      assert.include(message, "node 3 failed (unimplemented)")
      const { code } = yield* Effect.flip(Stream.runDrain(follow(3, {}, LONG_TIMEOUT)))
      assert.strictEqual(code, "unimplemented")
    }).pipe(Effect.provide(Feed.layer.pipe(Layer.provide(group.client))))
  }).pipe(Effect.scoped)
)

it.live("nodes release streams that the client ends early", () =>
  Effect.gen(function* () {
    const { seen, client } = yield* start("memory")
    yield* Effect.gen(function* () {
      const { watch } = yield* Feed
      // Some streams end before the first item, and others after many batches.
      const some = Array.from({ length: 12 }, (_, i) =>
        Effect.gen(function* () {
          const reading = yield* Effect.forkChild(
            Stream.runDrain(Stream.take(watch({ name: LONG }), 50 * i))
          )
          for (let turn = 0; turn < i; turn++) yield* Effect.yieldNow
          yield* i % 2 === 0 ? Fiber.interrupt(reading) : Fiber.join(reading)
        })
      )
      yield* Effect.all(some, { concurrency: "unbounded" })
      yield* until(() => seen.every(({ open }) => open === 0))
    }).pipe(Effect.provide(client))
  }).pipe(Effect.scoped)
)

it.live("a standard client streams from the node that it calls", () =>
  Effect.gen(function* () {
    const { seen, group } = yield* start("http2")
    const baseUrl = `http://${group.config.nodes[1]!.address}`
    const transports = [
      createGrpcTransport({ baseUrl }),
      createConnectTransport({ baseUrl, httpVersion: "2" })
    ]
    for (const transport of transports) {
      const { watch } = createClient(FeedDescriptor, transport)
      const leaves = new AbortController()
      const options = { signal: leaves.signal, headers: { "quorate-single-node": "true" } }
      const events = (name: string, from = 0) =>
        Stream.fromAsyncIterable(watch({ name, from }, options), String)
      const three = yield* Stream.runCollect(events("a", 3))
      assert.deepStrictEqual(
        three.map(({ text }) => text),
        ["a 2", "a 2", "a 2"]
      )
      const error = yield* Effect.flip(Stream.runDrain(events("faulty", 1)))
      assert.match(error, /aborted.*as planned/)
      yield* Stream.runDrain(Stream.take(events("b"), 10))
      leaves.abort()
      yield* until(() => seen[1]!.open === 0)
    }
  }).pipe(Effect.scoped)
)

it.effect("a mock service provides streams with the same API as real nodes", () =>
  Effect.gen(function* () {
    const { watch, follow } = yield* Feed
    const all = yield* Stream.runCollect(watch({ name: "a" }))
    assert.deepStrictEqual(
      all.map(({ from, message }) => [from, message.text]).sort(),
      [1, 2, 3, 4].map((node) => [node, `a ${node}`])
    )
    const { code } = yield* Effect.flip(Stream.runDrain(follow(1, {})))
    assert.strictEqual(code, "unavailable")
  }).pipe(
    Effect.provide(
      Feed.mock({ watch: ({ name }, node) => Stream.make({ text: `${name} ${node}` }) })
    )
  )
)

/** A protocol whose nodes send only tentative replies. */
const Early = ReliableBroadcast.protocol({
  broadcast: ({ message, forward }) => forward.echo(message),
  echo: {
    agreeOn: (m) => m.text,
    agreed: ({ votes, reply }) => reply.tentative({ text: votes.value })
  },
  ready: ({ wait }) => wait
})

it.live("a correctable call emits a stronger result for each tentative reply", () =>
  Effect.gen(function* () {
    const group = yield* SocketGroup.effect({ network: "memory", size: NODES.length })
    for (const id of NODES) yield* Layer.build(group.node(id, Early))
    const answers = yield* ReliableBroadcast.use(({ broadcast }) =>
      broadcast
        .correctable({ text: "a" }, { ...LONG_TIMEOUT, policy: Quorum.all() })
        .pipe(Stream.take(NODES.length), Stream.runCollect)
    ).pipe(
      // A node that has just started rejects sessions that predate it.
      Effect.retry(Schedule.spaced(20)),
      Effect.provide(ReliableBroadcast.layer.pipe(Layer.provide(group.client)))
    )
    assert.deepStrictEqual(
      answers.map(({ result, level, isFinal }) => [result.length, level, isFinal]),
      NODES.map((level) => [level, level, false])
    )
  }).pipe(Effect.scoped)
)
