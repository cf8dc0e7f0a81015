/**
 * A call's trace consists of the client's span, with the spans of all nodes and phases below it.
 */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Exit, Layer, Option, Schedule, Tracer } from "effect"
import * as Quorum from "../../src/quorum/Policy.ts"
import * as Replica from "../../src/runtime/host/Replica.ts"
import * as Telemetry from "../../src/runtime/telemetry/Telemetry.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { CommandSchema, Slots } from "../support/golden/ts/slots/v1/slots_quorate.ts"
import { Bracha, Kv, ReliableBroadcast } from "../support/protocols/services.ts"
import { Proofs } from "../support/protocols/signedProtocol.ts"
import { startSigning } from "../support/sockets/signedGroup.ts"
import { type NetworkKind, SocketGroup } from "../support/sockets/socketGroup.ts"
import { makeMemberDisk } from "../support/storage/memoryDisk.ts"

const NODES = [1, 2, 3, 4]
const SERVICE = "rb.v1.ReliableBroadcast"

/** Creates an in-memory tracer that records every span. */
const exporter = () => {
  const spans: Array<Tracer.NativeSpan> = []
  const tracer = Tracer.make({
    span: (options) => {
      const span = new Tracer.NativeSpan(options)
      spans.push(span)
      return span
    }
  })
  const ended = () => spans.filter(({ status }) => status._tag === "Ended")
  return { spans, ended, layer: Layer.succeed(Tracer.Tracer, tracer) }
}
const getParentId = (span: Tracer.NativeSpan): string | undefined =>
  Option.getOrUndefined(span.parent)?.spanId
const until = (what: () => boolean) =>
  Effect.suspend(() => (what() ? Effect.void : Effect.fail("not yet"))).pipe(
    Effect.retry(Schedule.spaced(5)),
    Effect.timeout("5 seconds")
  )
/**
 * A replicated log in which node 1 is the leader and proposes directly from the request handler.
 */
const Log = Slots.protocol(
  {
    volatile: () => ({ next: 1 }),
    lanes: { slots: { window: 8 } },
    stateMachine: {
      command: CommandSchema,
      initial: (): Array<string> => [],
      apply: (log, { text }) => ({ slot: log.push(text) })
    }
  },
  {
    submit: ({ message, call, self, state, forward, refuse, update }) => {
      if (self !== 1) return refuse.redirect(1)
      const { next } = state
      return [update.next(next + 1), forward.accept({ slot: next, command: message, call })]
    },
    accept: {
      lane: "slots",
      index: (m) => m.slot,
      each: ({ message, forward }) => forward.learn(message)
    },
    learn: {
      lane: "slots",
      index: (m) => m.slot,
      each: ({ votes, system, apply, wait }) => {
        const { command, call } = votes.value
        return votes.agreed(system.quorum) ? apply(command ?? {}, { call }) : wait
      }
    }
  }
)
const all = ReliableBroadcast.use((it) =>
  it.broadcast({ text: "a" }, { ...LONG_TIMEOUT, policy: Quorum.all() })
)

describe.each<NetworkKind>(["memory", "http2"])("tracing over %s", (kind) => {
  it.live("records client, server and phase spans in one trace, linked to the senders", () =>
    Effect.gen(function* () {
      const { spans, ended, layer } = exporter()
      const { node, client } = yield* SocketGroup.effect({
        network: kind,
        size: 4,
        faults: "byzantine"
      })
      for (const id of NODES) yield* Effect.provide(Layer.build(node(id, Bracha)), layer)
      yield* Effect.gen(function* () {
        // Warm up without tracing, because a node that starts late may reject the first session.
        yield* Effect.retry(Effect.provide(all, Telemetry.layerSampleRate(0)), { times: 20 })
        assert.lengthOf(spans, 0)
        yield* Effect.provide(all, Telemetry.layerSampleRate(1))
      }).pipe(
        Effect.provide(ReliableBroadcast.layer.pipe(Layer.provide(client))),
        Effect.provide(layer)
      )
      const [root] = spans
      assert.strictEqual(root!.name, `${SERVICE}/Broadcast`)
      assert.strictEqual(root!.kind, "client")
      yield* until(() => ended().length === 1 + 4 + 8)
      assert.deepStrictEqual(new Set(spans.map(({ traceId }) => traceId)), new Set([root!.traceId]))
      const servers = spans.filter((span) => span.kind === "server")
      assert.deepStrictEqual(
        servers.map((span) => span.attributes.get("quorate.node")).sort(),
        NODES
      )
      for (const span of servers) {
        assert.strictEqual(getParentId(span), root!.spanId)
        const phases = spans.filter((it) => getParentId(it) === span.spanId)
        assert.deepStrictEqual(phases.map(({ name }) => name).sort(), [
          `${SERVICE}/Echo`,
          `${SERVICE}/Ready`
        ])
        const events = span.events.map(([name]) => name)
        assert.deepStrictEqual(events.slice(0, 1), ["request"])
        assert.includeMembers(events, ["final", "replied"])
        for (const phase of phases) {
          const linked = new Set(phase.links.map((link) => link.span.spanId))
          assert.isAtLeast(linked.size, 2)
          for (const id of linked) assert.isTrue(servers.some(({ spanId }) => spanId === id))
          assert.isFalse(linked.has(span.spanId))
        }
      }
    }).pipe(Effect.scoped)
  )

  it.live("nests calls under the caller's span, and handler spans under the node's span", () =>
    Effect.gen(function* () {
      const { spans, ended, layer } = exporter()
      const { node, client } = yield* SocketGroup.effect({ network: kind, size: 3 })
      const Reading = Kv.protocol({
        put: ({ wait }) => wait,
        get: ({ wait }) => wait,
        info: ({ reply }) => reply({}),
        hint: ({ ignore }) => ignore("nothing"),
        tell: ({ ignore }) => ignore("nothing"),
        plain: ({ fail }) => fail("aborted", "taken"),
        accept: ({ wait }) => wait,
        learn: ({ wait }) => wait,
        read: ({ reply }) => Effect.withSpan(Effect.succeed(reply({})), "look up")
      })
      for (const id of [1, 2, 3]) yield* Effect.provide(Layer.build(node(id, Reading)), layer)
      yield* Effect.gen(function* () {
        const calls = Effect.gen(function* () {
          yield* Kv.use((it) => it.read({ key: "a" }, { ...LONG_TIMEOUT, policy: Quorum.all() }))
          yield* Effect.flip(Kv.use((it) => it.plain(1, { key: "a" })))
        })
        yield* calls.pipe(Effect.withSpan("work"), Effect.provide(Telemetry.layerSampleRate(0)))
        yield* calls.pipe(
          Effect.withSpan("unseen", { sampled: false }),
          Effect.provide(Telemetry.layerSampleRate(1))
        )
      }).pipe(Effect.provide(Layer.provide(Kv.layer, client)), Effect.provide(layer))
      // Expect "work", two client spans, three server spans with their handlers' spans, and one
      // server span for the failed call.
      const root = spans.find(({ name }) => name === "work")
      const seen = () => ended().filter(({ traceId }) => traceId === root?.traceId)
      yield* until(() => seen().length === 1 + 2 + 6 + 1)
      const named = (name: string) => seen().filter((span) => span.name.endsWith(name))
      const [work] = named("work")
      const [read, plain] = seen().filter(({ kind: it }) => it === "client")
      assert.deepStrictEqual(
        [getParentId(read!), getParentId(plain!)],
        [work!.spanId, work!.spanId]
      )
      const servers = seen().filter(({ kind: it }) => it === "server")
      for (const looked of named("look up")) {
        assert.isTrue(servers.some(({ spanId }) => spanId === getParentId(looked)))
      }
      for (const failed of named("/Plain")) {
        assert.isTrue(failed.status._tag === "Ended" && Exit.isFailure(failed.status.exit))
      }
      // Unsampled calls produce only the spans that application code creates explicitly.
      const others = spans.filter((span) => !seen().includes(span)).map(({ name }) => name)
      assert.deepStrictEqual(new Set(others), new Set(["unseen", "look up"]))
    }).pipe(Effect.scoped)
  )
})

it.live("nests every run of a quorum function's Effect under the node's span", () =>
  Effect.gen(function* () {
    const { ended, layer } = exporter()
    const { node, client } = yield* SocketGroup.effect({ network: "memory", size: 1, f: 0 })
    let runs = 0
    const book = Effect.suspend(() => (runs++ === 0 ? Effect.fail("busy") : Effect.void))
    const Booking = ReliableBroadcast.protocol({
      broadcast: ({ message, forward }) => forward.echo(message),
      echo: { agreed: ({ votes, forward }) => forward.ready(votes.value) },
      ready: { agreed: ({ reply }) => Effect.as(Effect.withSpan(book, "book"), reply({})) }
    })
    yield* Effect.provide(Layer.build(node(1, Booking)), layer)
    const calls = Layer.provide(ReliableBroadcast.layer, client)
    yield* all.pipe(Effect.provide([calls, Telemetry.layerSampleRate(1)]), Effect.provide(layer))
    yield* until(() => ended().some(({ kind }) => kind === "server"))
    const server = ended().find(({ kind }) => kind === "server")!
    const parents = ended().flatMap((span) => (span.name === "book" ? getParentId(span) : []))
    assert.deepStrictEqual(parents, [server.spanId, server.spanId])
  }).pipe(Effect.scoped)
)

describe("tracing a replicated log", () => {
  it.live("includes the proposed slot at every member in the call's trace", () =>
    Effect.gen(function* () {
      const { spans, ended, layer } = exporter()
      yield* Effect.gen(function* () {
        const { member, client } = yield* SocketGroup.effect({
          network: "memory",
          size: 3,
          durable: true
        })
        for (const id of [1, 2, 3]) {
          const disk = makeMemberDisk()
          const node = Replica.layer(Log).pipe(Layer.provide(member(id, { disk })))
          yield* Layer.build(Layer.fresh(node))
        }
        yield* Slots.use((it) => it.submit({ text: "a" })).pipe(
          Effect.provide(Telemetry.layerSampleRate(1)),
          Effect.provide(Layer.provide(Slots.layer, client))
        )
        const slots = () =>
          ended().filter((it) => String(it.attributes.get("quorate.instance")).startsWith("slots/"))
        const servers = () => slots().filter(({ kind }) => kind === "server")
        const accepts = () =>
          slots().filter((it) => it.kind === "internal" && it.name.endsWith("/Accept"))
        // The leader records the slot in its span for the call. Each follower has a span for the
        // slot.
        yield* until(() => servers().length >= 2 && accepts().length >= 3)
        // A follower's parent span belongs to the leader, or to the member whose message arrived
        // first.
        const parents = servers().map((it) =>
          spans.find(({ spanId }) => spanId === getParentId(it))
        )
        for (const parent of parents) assert.match(parent?.name ?? "", /\/(Submit|Accept|Learn)$/)
        assert.isTrue(parents.some((parent) => parent?.name.endsWith("/Submit")))
        assert.strictEqual(new Set(spans.map(({ traceId }) => traceId)).size, 1)
      }).pipe(Effect.provide(layer))
    }).pipe(Effect.scoped)
  )
})

describe("tracing signed phases", () => {
  it.live("keeps signatures valid with and without a trace context", () =>
    Effect.gen(function* () {
      const { ended, layer } = exporter()
      yield* Effect.gen(function* () {
        const { client } = yield* startSigning("http2", [])
        yield* Effect.gen(function* () {
          const submit = (text: string) =>
            Proofs.use((it) => it.submit({ text }, { policy: Quorum.all(), timeout: 300_000 }))
          // A node that starts late may reject the first session.
          yield* Effect.retry(submit("first"), { times: 20 })
          for (const rate of [1, 0, 1]) {
            yield* Effect.provide(submit(`rate ${rate}`), Telemetry.layerSampleRate(rate))
          }
        }).pipe(Effect.provide(Layer.provide(Proofs.layer, client)))
        yield* until(() => ended().some(({ name }) => name.endsWith("/Prepare")))
      }).pipe(Effect.provide(layer))
    }).pipe(Effect.scoped)
  )
})
