/** Interceptors and metadata, on both clients and nodes. */
import { assert, describe, it } from "@effect/vitest"
import { Context, Effect, Exit, Layer, Stream } from "effect"
import { type CallError, HandlerError, Interceptor, Quorum, Sequential } from "../../src/index.ts"
import { type HandlerFunction, PER_CLIENT } from "../../src/server/engine/types/protocol.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { type NetworkKind, SocketGroup } from "../support/sockets/socketGroup.ts"

type Client = Interceptor.ClientInterceptor

const received: Array<string> = []
let tries = 0
/** `read` echoes the request's key and metadata, and fails on node 3 if the key is "fail". */
const Echo = Kv.protocol({
  ...unusedHandlers,
  read: ({ message, metadata, self, response, reply, fail }) => {
    response.header("node", `${self}`)
    return message.key === "fail" && self === 3
      ? fail("aborted", "as asked")
      : reply({ labels: { ...metadata, key: message.key } })
  },
  tell: ({ metadata }) => {
    received.push(metadata["user"] ?? "nobody")
    return []
  },
  plain: ({ message, reply, fail }) =>
    message.key === "third" && ++tries % 3 !== 0
      ? fail("unavailable", "once more")
      : reply({ labels: { key: message.key } })
})

const Node = Interceptor.protocol(
  Echo,
  (call, next) =>
    call.metadata["user"] === "eve"
      ? Effect.fail(new HandlerError({ code: "aborted", detail: "not eve" }))
      : next({ ...call, metadata: { ...call.metadata, outer: "1", both: "outer" } }),
  (call, next) =>
    Effect.map(next({ ...call, metadata: { ...call.metadata, both: "inner" } }), (step) => {
      call.response?.trailer("signed", "yes")
      return Interceptor.mapReply<{ labels?: object }>(step, ({ message }) => ({
        message: { labels: { ...message.labels, mapped: "yes" } }
      }))
    })
)

describe.each<NetworkKind>(["memory", "http2", "tcp"])("interceptors over %s", (kind) => {
  it.live("modify, reject, retry, short-circuit and observe calls, and pass metadata", () =>
    Effect.gen(function* () {
      const group = yield* SocketGroup.effect({ network: kind, size: 3 })
      for (const id of [1, 2, 3]) yield* Layer.build(group.node(id, Node))
      const client = yield* Layer.build(Layer.provide(Kv.layer, group.client))
      const kv = Context.get(client, Kv)
      const read = (key: string, metadata = {}) =>
        kv.read({ key }, { policy: Quorum.all(), ...LONG_TIMEOUT, metadata })

      const labels = { key: "a", user: "bob", outer: "1", both: "inner", mapped: "yes" }
      const plain = yield* read("a", { user: "bob" })
      assert.deepEqual(
        plain.map((it) => it.message.labels),
        [labels, labels, labels]
      )
      const { outcomes } = yield* Effect.flip(read("a", { user: "eve" }))
      assert.isTrue(outcomes.some(({ detail }) => detail === "not eve"))

      // The first interceptor is the outermost. It observes the outcome at every node.
      const seen: Array<string> = []
      const watched = Interceptor.around(
        (call, next) =>
          next({
            ...call,
            metadata: { user: "ann" },
            onOutcome: (it) =>
              void seen.push(
                !("code" in it)
                  ? `${it.headers["node"]} ${it.trailers["signed"]}`
                  : `${it.node} ${it.code}`
              )
          }),
        (call, next) =>
          next({ ...call, request: { key: `${(call.request as { key: string }).key}l` } })
      )
      assert.strictEqual((yield* Effect.flip(watched(read("fai")))).outcomes.length, 3)
      assert.include(seen, "3 aborted")
      seen.length = 0
      const [first] = yield* watched(read("a"))
      assert.strictEqual(first!.message.labels["user"], "ann")
      assert.strictEqual(first!.message.labels["key"], "al")
      assert.deepEqual(seen.sort(), ["1 yes", "2 yes", "3 yes"])

      // Each execution of `next` makes a new call.
      const again = Interceptor.around((call, next) => Effect.retry(next(call), { times: 2 }))
      const third = yield* again(kv.plain(1, { key: "third" }, LONG_TIMEOUT))
      assert.strictEqual(third.labels["key"], "third")
      const cached = Interceptor.around(() => Effect.succeed("from the cache" as never))
      assert.strictEqual((yield* cached(read("a"))) as unknown, "from the cache")
      const closed = Interceptor.around(() =>
        Effect.fail(new HandlerError({ code: "unavailable", detail: "closed on Sundays" }))
      )
      assert.match(
        (yield* Effect.flip(closed(read("a")))).message,
        /unavailable.*closed on Sundays/
      )

      received.length = 0
      yield* Interceptor.around((call, next) => next({ ...call, metadata: { user: "one way" } }))(
        kv.tell(2, { key: "" })
      )
      yield* Effect.promise(() => eventually(() => assert.deepEqual(received, ["one way"])))
      const much = yield* Effect.flip(read("a", { much: "x".repeat(5_000) }))
      assert.match(
        much.message,
        /invalid_argument.*metadata is too large: 5\d\d\d bytes \(limit: 4096\)/
      )
    }).pipe(Effect.scoped)
  )
})

it.live("an intercepted call has had no effect only if none of its attempts has", () =>
  Effect.gen(function* () {
    const group = yield* SocketGroup.effect({ size: 3 })
    for (const id of [1, 2]) yield* Layer.build(group.node(id, Echo))
    const kv = Context.get(yield* Layer.build(Layer.provide(Kv.layer, group.client)), Kv)
    const read = kv.read({}, LONG_TIMEOUT)
    const unreachable = kv.plain(3, {}, { timeout: 50 })
    const fail = (call: Effect.Effect<unknown, CallError>, ...chain: Array<Client>) =>
      Effect.flip(Interceptor.around(...chain)(call))
    const expectEffect = (expected: string, ...args: Parameters<typeof fail>) =>
      Effect.map(fail(...args), (error) =>
        assert.strictEqual(error.tookEffect, expected, error.message)
      )

    const rejection = Effect.fail(new HandlerError({ code: "internal", detail: "audit failed" }))
    const late: Client = (call, next) => Effect.andThen(next(call), rejection)
    const twice: Client = (call, next) =>
      Effect.andThen(next(call), next({ ...call, to: [3], timeoutMs: 50 }))
    const hedge: Client = (call, next) => Effect.race(next(call), next({ ...call, timeoutMs: 80 }))
    const route: Client = (call, next) => next({ ...call, to: [1, 2] })
    yield* expectEffect("maybe", read, late)
    yield* expectEffect("maybe", kv.read({}, { ...LONG_TIMEOUT, to: [] }), late, route)
    yield* expectEffect("maybe", read, twice)
    yield* expectEffect("maybe", Stream.runDrain(kv.read.replies({}, LONG_TIMEOUT)), twice)
    yield* expectEffect("no", read, () => rejection)
    yield* expectEffect("no", unreachable, hedge, (call, next) => next(call))
    assert.include((yield* fail(read, late)).message, "audit failed")

    let forked: Effect.Effect<unknown, CallError> = Effect.void
    const fork: Client = (call, next) => {
      forked = next(call)
      return rejection
    }
    yield* expectEffect("no", read, fork)
    assert.isTrue(Exit.hasInterrupts(yield* Effect.exit(forked)))
  }).pipe(Effect.scoped)
)

it("a node's outermost interceptor can serialize calls with Sequential.perClient", () => {
  const inOrder = Interceptor.protocol(
    Echo,
    (call, next) => Sequential.perClient(next(call)),
    (call, next) => next(call)
  )
  const { handler } = inOrder.spec.methods.find(({ name }) => name === "plain")!
  const context = { message: {}, metadata: {}, call: { client: "" } }
  assert.isTrue(PER_CLIENT in ((handler as HandlerFunction)(context) as object))
})
