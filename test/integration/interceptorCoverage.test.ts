/** Client and server interceptors run for every form of call. */
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { expect, it } from "@effect/vitest"
import { Context, Effect, Layer, Logger, Stream } from "effect"
import { type CallError, HandlerError, Interceptor, StateMachine } from "quorate"
import { Paxos, paxos } from "quorate/paxos"
import { log } from "../../apps/hetpaxos/log.ts"
import { Log } from "../../gen/hetpaxos/v1/log_pb.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { Feed as FeedDescriptor } from "../support/golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { Kv as KvDescriptor } from "../support/golden/ts/kv/v1/kv_pb.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const User = Context.Reference("User", { defaultValue: () => "unknown" })
const DENIED = new HandlerError({ code: "invalid_argument", detail: "missing user" })
const withMetadata = (metadata: Interceptor.Metadata) =>
  Interceptor.around((call, next) => next({ ...call, metadata }))
const asAnn = withMetadata({ user: "ann" })

/** Starts a node whose guard requires a user. `events` records what the guard and handlers do. */
const start = Effect.fnUntraced(function* () {
  const events: Array<string> = []
  const handle = <A>(result: A): A => {
    events.push("handled")
    return result
  }
  const check = ({ metadata }: Interceptor.ServerCall) =>
    Effect.suspend(() => {
      events.push(metadata["user"] === undefined ? "denied" : "allowed")
      return metadata["user"] === undefined ? DENIED : Effect.void
    })
  // The guard calls `next` before it runs its check, as `Effect.andThen` encourages.
  const guard: Interceptor.ServerInterceptor = (call, next) =>
    call.metadata["skip"] === undefined
      ? Effect.andThen(check(call), Effect.provideService(next(call), User, call.metadata["user"]!))
      : Effect.succeed([])
  const kvNode = Kv.protocol({
    ...unusedHandlers,
    put: ({ forward }) => handle(forward.accept({})),
    accept: ({ forward }) => forward.learn({}),
    learn: ({ reply }) => reply.put({}),
    read: ({ reply }) => handle(reply({})),
    plain: ({ reply }) => handle(reply({})),
    hint: () => handle([]),
    tell: () => handle([])
  })
  const greet = Stream.fromEffect(Effect.map(User, (text) => ({ text })))
  const feedNode = Feed.protocol({
    total: ({ wait }) => wait,
    watch: ({ message }) =>
      handle(message.name === "" ? greet : Stream.make({ text: message.name })),
    // These items exceed the stream's buffer, so the client needs several reads.
    follow: () => handle(Stream.make(...Array(3).fill({ text: "x".repeat(200_000) })))
  })
  const exclaim: Interceptor.ServerInterceptor = (call, next) => {
    const { name } = call.request as { name: string }
    return next({ ...call, request: { ...call.request, name: name && `${name}!` } })
  }
  const group = yield* SocketGroup.effect({ network: "http2", size: 1, f: 0 })
  const node = group.node(
    1,
    Interceptor.protocol(kvNode, guard),
    Interceptor.protocol(Interceptor.protocol(feedNode, exclaim), guard)
  )
  yield* Layer.build(Layer.provide(node, Logger.layer([])))
  const clients = yield* Layer.build(Layer.provide(Layer.merge(Kv.layer, Feed.layer), group.client))
  const [kv, feed] = [Context.get(clients, Kv), Context.get(clients, Feed)]
  const expectEvents = (form: string, ...expected: ReadonlyArray<string>) =>
    Effect.promise(async () => {
      await eventually(() => expect(events, form).toEqual(expected))
      events.length = 0
    })
  const forms: { readonly [form: string]: Effect.Effect<unknown, CallError> } = {
    rpc: kv.plain(1, {}, LONG_TIMEOUT),
    quorum: kv.read({}, LONG_TIMEOUT),
    perNode: kv.read.perNode(() => ({}), LONG_TIMEOUT),
    multiparty: kv.put({}, LONG_TIMEOUT),
    unicast: kv.tell(1, {}),
    multicast: kv.hint({}),
    "quorum replies": Stream.runDrain(kv.read.replies({}, LONG_TIMEOUT)),
    "multiparty replies": Stream.runDrain(kv.put.replies({}, LONG_TIMEOUT)),
    "quorum correctable": Stream.runDrain(kv.read.correctable({}, LONG_TIMEOUT)),
    "multiparty correctable": Stream.runDrain(kv.put.correctable({}, LONG_TIMEOUT)),
    "rpc stream": Stream.runDrain(feed.follow(1, {}, LONG_TIMEOUT)),
    "quorum stream": Stream.runDrain(feed.watch({}, LONG_TIMEOUT))
  }
  return { group, feed, forms: Object.entries(forms), expectEvents }
})

it.live("interceptors run once for every form of call that a Quorate client makes", () =>
  Effect.gen(function* () {
    const { forms, expectEvents } = yield* start()
    for (const [form, call] of forms) {
      const outcomes: Array<string> = []
      const observed = Interceptor.around((it, next) =>
        next({ ...it, onOutcome: (one) => outcomes.push("code" in one ? one.code : "reply") })
      )(call)
      const isOneWay = form.endsWith("cast")
      yield* asAnn(observed)
      yield* expectEvents(form, "allowed", "handled")
      const replies = isOneWay ? 0 : form === "rpc stream" ? 3 : 1
      expect(outcomes.splice(0), form).toEqual(Array(replies).fill("reply"))

      yield* Effect.exit(observed)
      yield* expectEvents(form, "denied")
      expect(outcomes, form).toEqual(isOneWay ? [] : ["invalid_argument"])

      const rejected = yield* Effect.flip(Interceptor.around(() => DENIED)(call))
      expect(rejected.message, form).toContain("missing user")
      const tooLarge = yield* Effect.flip(withMetadata({ user: "x".repeat(4_096) })(call))
      expect(tooLarge.message, form).toMatch(/metadata is too large: \d+ bytes \(limit: 4096\)/)
    }
  }).pipe(Effect.scoped)
)

it.live("server interceptors run once for every form of call that a standard client makes", () =>
  Effect.gen(function* () {
    const { group, expectEvents } = yield* start()
    const baseUrl = `http://${group.address(1)}`
    const transport = createConnectTransport({ baseUrl, httpVersion: "2" })
    const kv = createClient(KvDescriptor, transport)
    const feed = createClient(FeedDescriptor, transport)
    const singleNode = { "quorate-single-node": "true" }
    for (const form of ["plain", "read", "put", "tell", "hint", "follow", "watch"] as const) {
      const call = async (headers: Record<string, string>) => {
        if (form !== "follow" && form !== "watch") await kv[form]({}, { headers })
        else for await (const _ of feed[form]({}, { headers: { ...headers, ...singleNode } }));
      }
      yield* Effect.promise(() => call({ user: "ann" }))
      yield* expectEvents(form, "allowed", "handled")
      const outcome = yield* Effect.promise(() => call({}).then(() => "sent", String))
      expect(outcome).toContain(form === "tell" || form === "hint" ? "sent" : "missing user")
      yield* expectEvents(form, "denied")
    }
  }).pipe(Effect.scoped)
)

it.live("a server interceptor can change a stream's request and provide services to it", () =>
  Effect.gen(function* () {
    const { feed } = yield* start()
    const watch = (name: string) =>
      Stream.runCollect(Stream.map(feed.watch({ name }, LONG_TIMEOUT), (it) => it.message.text))
    expect(yield* asAnn(watch("news"))).toEqual(["news!"])
    expect(yield* asAnn(watch(""))).toEqual(["ann"])
    // An interceptor that neither runs `next` nor fails must not look like an empty stream.
    const skipped = yield* Effect.flip(withMetadata({ skip: "yes" })(watch("")))
    expect(skipped.message).toContain("internal error")
  }).pipe(Effect.scoped)
)

it.live("a server interceptor guards the commands and reads of a state machine", () =>
  Effect.gen(function* () {
    const guarded = Interceptor.protocol(paxos(log), (call, next) =>
      call.metadata["user"] === undefined ? DENIED : next(call)
    )
    const group = yield* SocketGroup.effect({ network: "memory", size: 1, f: 0, durable: true })
    yield* Effect.promise(() => group.start(1, guarded))
    const { append, get } = StateMachine.client(Log, Paxos, LONG_TIMEOUT)
    yield* Effect.gen(function* () {
      for (const call of [append({ text: "a" }), get({ position: 1 })]) {
        expect((yield* Effect.flip(call)).message).toContain("missing user")
        expect((yield* asAnn(call)).position).toBe(1)
      }
    }).pipe(Effect.provide(Layer.provide(Paxos.layer, group.client)))
  }).pipe(Effect.scoped)
)
