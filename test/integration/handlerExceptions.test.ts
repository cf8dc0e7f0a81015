/** An exception reaches the node's log with its stack, and its text never reaches a caller. */
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { expect, it } from "@effect/vitest"
import { Cause, Context, Deferred, Effect, Fiber, Layer, Logger, References, Stream } from "effect"
import { Paxos, paxos } from "quorate/paxos"
import { vi } from "vitest"
import * as KvStore from "../../apps/paxos/kv/client.ts"
import { get, put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Paxos as PaxosDescriptor } from "../../gen/paxos/v1/paxos_pb.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { HandlerError, Interceptor, StateMachine, Table } from "../../src/index.ts"
import { GroupNode } from "../../src/runtime/host/groupNode.ts"
import { Host } from "../../src/runtime/host/host.ts"
import * as Replica from "../../src/runtime/host/Replica.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { Feed as FeedDescriptor } from "../support/golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { Kv as KvDescriptor } from "../support/golden/ts/kv/v1/kv_pb.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"
import { makeMemberDisk } from "../support/storage/memoryDisk.ts"

const SECRET = "hunter2"
function queryDatabase(where: string): never {
  throw new Error(`${SECRET} in ${where}`)
}
const die = (where: string) => Effect.sync(() => queryDatabase(where))
const NOT_FOUND = new HandlerError({ code: "not_found", detail: "no such key" })

const start = Effect.fnUntraced(function* () {
  const entered = yield* Deferred.make<void>()
  const dieOnRelease = (where: string) =>
    Effect.acquireRelease(Deferred.succeed(entered, undefined), () => die(where))
  const kvNode = Kv.protocol({
    ...unusedHandlers,
    put: ({ forward }) => forward.accept({}),
    accept: () => queryDatabase("phase"),
    info: ({ reply }) => Effect.as(Effect.log("in a call"), reply({})),
    plain: ({ message: { key } }) => {
      if (key === "effect") return die(key)
      if (key === "finalizer") return Effect.andThen(dieOnRelease(key), NOT_FOUND)
      if (key === "canceled call") return Effect.andThen(dieOnRelease(key), Effect.never)
      return queryDatabase(key)
    }
  })
  const feedNode = Feed.protocol({
    total: ({ wait }) => wait,
    watch: () => Stream.fromEffect(Effect.as(Effect.log("in a stream"), {})),
    follow: ({ message: { name } }) => {
      if (name === "stream handler") return queryDatabase(name)
      if (name === "stream") return Stream.concat(Stream.make({}), Stream.fromEffect(die(name)))
      return Stream.concat(Stream.fromEffect(Effect.as(dieOnRelease(name), {})), Stream.never)
    }
  })
  const intercepted = Interceptor.protocol(feedNode, (call, next) =>
    call.metadata["throw"] === undefined ? next(call) : queryDatabase("interceptor")
  )
  const logs: Array<{ text: string; cause: string; annotations: object }> = []
  const logger = Logger.make(({ message, cause, fiber }) => {
    const annotations = fiber.getRef(References.CurrentLogAnnotations)
    logs.push({ text: String(message), cause: Cause.pretty(cause), annotations })
  })
  const group = yield* SocketGroup.effect({ network: "http2", size: 1, f: 0 })
  yield* Layer.build(Layer.provide(group.node(1, kvNode, intercepted), Logger.layer([logger])))
  const clients = yield* Layer.build(Layer.provide(Layer.merge(Kv.layer, Feed.layer), group.client))
  const [kv, feed] = [Context.get(clients, Kv), Context.get(clients, Feed)]
  const expectLoggedOnce = (where: string) =>
    Effect.promise(() =>
      eventually(() => {
        const found = logs.filter(({ cause }) => cause.includes(`${SECRET} in ${where}\n`))
        expect(found.map(({ cause }) => cause.includes("at queryDatabase"))).toEqual([true])
      })
    )
  return { group, kv, feed, logs, entered, expectLoggedOnce }
})

it.live("a node hides an exception from every kind of caller and logs its stack once", () =>
  Effect.gen(function* () {
    const { group, kv, feed, expectLoggedOnce } = yield* start()
    const baseUrl = `http://${group.address(1)}`
    const transport = createConnectTransport({ baseUrl, httpVersion: "2" })
    const standardKv = createClient(KvDescriptor, transport)
    const standardFeed = createClient(FeedDescriptor, transport)
    const call = (key: string) =>
      [key, kv.plain(1, { key }, LONG_TIMEOUT), () => standardKv.plain({ key })] as const
    const stream = (name: string, metadata = {}) =>
      [
        name,
        Stream.runDrain(feed.follow(1, { name }, { ...LONG_TIMEOUT, metadata })),
        async () => {
          for await (const _ of standardFeed.follow({ name }, { headers: metadata }));
        }
      ] as const
    for (const [where, native, standard] of [
      call("handler"),
      call("effect"),
      call("finalizer"),
      ["phase", kv.put({}), () => standardKv.put({})] as const,
      stream("stream handler"),
      stream("stream"),
      stream("interceptor", { throw: "yes" })
    ]) {
      const error = yield* Effect.flip(native)
      const standardError = yield* Effect.promise(() => standard().then(String, String))
      for (const text of [error.message + JSON.stringify(error), standardError]) {
        expect(text, where).toContain("internal error")
        expect(text, where).not.toContain(SECRET)
      }
      yield* expectLoggedOnce(where)
    }
  }).pipe(Effect.scoped)
)

it.live("a node hides its state machine's exceptions from clients and logs their stacks", () =>
  Effect.gen(function* () {
    const broken = StateMachine.make(Store, {
      initial: () => ({}),
      writes: {
        put: () => queryDatabase("put"),
        // A failed allocation depends on the machine, so it halts the node.
        delete: () => {
          throw new Error(`${SECRET} in delete`, { cause: new RangeError("Out of memory") })
        }
      },
      reads: { get: () => queryDatabase("get") }
    })
    const logged: Array<string> = []
    const logger = Logger.make(({ cause }) => logged.push(Cause.pretty(cause)))
    const group = yield* SocketGroup.effect({ network: "memory", size: 1, f: 0, durable: true })
    // Only a node that shares its host with another node notifies clients when it halts.
    const hostSize = vi.spyOn(Host.prototype, "size", "get").mockReturnValue(2)
    const stop = vi.spyOn(GroupNode.prototype, "stop")
    yield* Effect.addFinalizer(() =>
      Effect.sync(() => [hostSize, stop].map((it) => it.mockRestore()))
    )
    const member = group.member(1, { disk: makeMemberDisk() })
    yield* Layer.build(
      Layer.provide(Replica.layer(paxos(broken)), [member, Logger.layer([logger])])
    )
    const client = StateMachine.client(Store, Paxos, LONG_TIMEOUT)
    yield* Effect.gen(function* () {
      const outcomes = [{ detail: "internal error" }]
      expect(yield* Effect.flip(client.get({}, { stale: true }))).toMatchObject({ outcomes })
      expect(logged.join()).toMatch(/in get\n\s+at queryDatabase/)
      expect((yield* Effect.flip(client.put({}))).message).toBe("[internal] internal error")
      expect(logged.join()).toMatch(/in put\n\s+at queryDatabase/)
      expect(stop).not.toHaveBeenCalled()
      yield* Effect.forkScoped(client.delete({}))
      yield* Effect.promise(() => eventually(() => expect(stop).toHaveBeenCalled()))
      expect(stop.mock.calls[0]).toEqual([{ code: "not_ready", detail: "node has halted" }])
      expect(logged.join()).toMatch(/in delete\n\s+at /)
    }).pipe(Effect.provide(Layer.provide(Paxos.layer, group.client)))
  }).pipe(Effect.scoped)
)

it.live("the key-value store hides its exceptions from clients and logs their stacks", () =>
  Effect.gen(function* () {
    const logged: Array<string> = []
    const logger = Logger.make(({ cause }) => logged.push(Cause.pretty(cause)))
    const group = yield* SocketGroup.effect({ network: "http2", size: 1, f: 0, durable: true })
    const getItem = Table.prototype.get
    const spy = vi.spyOn(Table.prototype, "get").mockImplementation(function (
      this: Table<unknown>,
      key
    ) {
      return key.startsWith("broken") ? queryDatabase(key) : getItem.call(this, key)
    })
    yield* Effect.addFinalizer(() => Effect.sync(() => spy.mockRestore()))
    const member = group.member(1, { disk: makeMemberDisk() })
    yield* Layer.build(
      Layer.provide(Replica.layer(ReplicatedStore), [member, Logger.layer([logger])])
    )
    const baseUrl = `http://${group.address(1)}`
    const transport = createConnectTransport({ baseUrl, httpVersion: "2" })
    const standard = createClient(PaxosDescriptor, transport)
    yield* Effect.gen(function* () {
      const error = yield* Effect.flip(KvStore.read(get("broken read"), LONG_TIMEOUT))
      const standardError = yield* Effect.promise(() =>
        standard.read(encodeCommand(get("broken read"), "query")).then(String, String)
      )
      for (const text of [error.message + JSON.stringify(error), standardError]) {
        expect(text).toContain("internal error")
        expect(text).not.toContain(SECRET)
      }
      expect(logged.join()).toMatch(/in broken read\n\s+at queryDatabase/)
      const writeError = yield* Effect.flip(KvStore.submit(put("broken write", ""), LONG_TIMEOUT))
      expect(writeError.message).toBe("[internal] internal error")
      expect(logged.join()).toMatch(/in broken write\n\s+at queryDatabase/)
    }).pipe(Effect.provide(Layer.provide(Paxos.layer, group.client)))
  }).pipe(Effect.scoped)
)

it.live("a node logs a finalizer's exception after its caller has canceled", () =>
  Effect.gen(function* () {
    const { kv, feed, entered, expectLoggedOnce } = yield* start()
    const call = yield* Effect.forkChild(kv.plain(1, { key: "canceled call" }, LONG_TIMEOUT))
    yield* Deferred.await(entered)
    yield* Fiber.interrupt(call)
    yield* expectLoggedOnce("canceled call")
    yield* Stream.runHead(feed.follow(1, { name: "canceled stream" }, LONG_TIMEOUT))
    yield* expectLoggedOnce("canceled stream")
  }).pipe(Effect.scoped)
)

it.live("a node annotates the logs of handlers with the group, node and call", () =>
  Effect.gen(function* () {
    const { group, kv, feed, logs } = yield* start()
    yield* kv.info(1, {}, LONG_TIMEOUT)
    yield* Stream.runDrain(feed.watch({}, LONG_TIMEOUT))
    const call = expect.stringMatching(/^[0-9a-f]+\/\d+$/)
    const annotations = { group: group.parsed.name, node: 1, call }
    expect(logs.filter(({ text }) => text.startsWith("in a "))).toMatchObject([
      { text: "in a call", annotations },
      { text: "in a stream", annotations }
    ])
  }).pipe(Effect.scoped)
)
