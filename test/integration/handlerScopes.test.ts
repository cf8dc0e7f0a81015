/** Every call and stream has its own `Scope`, which closes however the call or stream ends. */

import { expect, it } from "@effect/vitest"
import { Context, Effect, Exit, Fiber, Layer, Logger, Scope, Stream } from "effect"
import type { ReplicaError } from "quorate/runtime"
import { HandlerError, Interceptor } from "../../src/index.ts"
import * as Replica from "../../src/runtime/host/Replica.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { Kv, unusedHandlers } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

it.live("a node releases a handler's resources when its call or stream ends for any reason", () =>
  Effect.gen(function* () {
    const events: Array<string> = []
    const acquire = (name: string) =>
      Effect.acquireRelease(
        Effect.sync(() => events.push(`+${name}`)),
        () => Effect.sync(() => events.push(`-${name}`))
      )
    const run = (how: string) =>
      Effect.gen(function* () {
        yield* acquire("handler")
        if (how === "fail") yield* new HandlerError({ code: "aborted", detail: how })
        if (how === "die") yield* Effect.die(how)
        if (how === "hang") yield* Effect.never
        return {}
      })
    const kvNode = Kv.protocol({
      ...unusedHandlers,
      plain: ({ message, reply }) => Effect.map(run(message.key), reply),
      tell: () => Effect.as(run(""), [])
    })
    const feedNode = Feed.protocol({
      total: ({ wait }) => wait,
      watch: () => Effect.as(acquire("handler"), Stream.concat(Stream.make({}), Stream.never)),
      follow: ({ message }) => Stream.concat(Stream.make({}), Stream.fromEffect(run(message.name)))
    })
    const outer: Interceptor.ServerInterceptor<Scope.Scope> = (call, next) =>
      Effect.andThen(acquire("interceptor"), next(call))
    const group = yield* SocketGroup.effect({ network: "memory", size: 1, f: 0 })
    // The annotation checks that the node's layer does not require `Scope`.
    const node: Layer.Layer<never, ReplicaError> = Replica.layer(
      Interceptor.protocol(kvNode, outer),
      Interceptor.protocol(feedNode, outer)
    ).pipe(Layer.provide([group.member(1), Logger.layer([])]))
    const nodeScope = yield* Scope.fork(yield* Effect.scope)
    yield* Layer.buildWithScope(node, nodeScope)
    const clients = Layer.provide(Layer.merge(Kv.layer, Feed.layer), group.client)
    const context = yield* Layer.build(clients)
    const [kv, feed] = [Context.get(context, Kv), Context.get(context, Feed)]

    const [OPENED, CLOSED] = [
      ["+interceptor", "+handler"],
      ["-handler", "-interceptor"]
    ]
    const expectEvents = (expected: ReadonlyArray<string>) =>
      Effect.promise(async () => {
        await eventually(() => expect(events.toSorted()).toEqual(expected.toSorted()))
        events.length = 0
      })
    const call = (key: string) => kv.plain(1, { key }, LONG_TIMEOUT)
    const stream = (name: string) => Stream.runDrain(feed.follow(1, { name }, LONG_TIMEOUT))
    for (const ending of [
      ...["succeed", "fail", "die"].flatMap((how) => [call(how), stream(how)]),
      kv.tell(1, {}),
      kv.plain(1, { key: "hang" }, { timeout: 100 })
    ]) {
      yield* Effect.exit(ending)
      yield* expectEvents([...OPENED, ...CLOSED])
    }

    // A stream's resources outlive the read that opened the stream.
    const pull = yield* Stream.toPull(feed.watch({}, LONG_TIMEOUT))
    yield* pull
    yield* expectEvents(OPENED)

    for (const pending of [call("hang"), stream("hang")]) {
      const fiber = yield* Effect.forkChild(pending)
      yield* expectEvents(OPENED)
      yield* Fiber.interrupt(fiber)
      yield* expectEvents(CLOSED)
    }

    yield* Effect.forkChild(call("hang"))
    yield* expectEvents(OPENED)
    yield* Scope.close(nodeScope, Exit.void)
    expect(events.toSorted()).toEqual([...CLOSED, ...CLOSED].toSorted())
  }).pipe(Effect.scoped)
)
