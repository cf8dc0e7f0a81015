/** Multiparty calls over each transport. */
import { assert, describe, it } from "@effect/vitest"
import {
  Context,
  Deferred,
  Effect,
  Exit,
  Fiber,
  Layer,
  Option,
  Schedule,
  Scope,
  Stream
} from "effect"
import type { PeerStatus } from "../../src/client/callTypes.ts"
import { type QuorumCallSpec, quorumCall } from "../../src/client/effect/quorumCall.ts"
import { Group, type ParsedGroup, parseGroup } from "../../src/group/Group.ts"
import * as Quorum from "../../src/quorum/Policy.ts"
import { ClientLinks } from "../../src/runtime/client/clientLinks.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { Bracha, ReliableBroadcast } from "../support/protocols/services.ts"
import { type NetworkKind, SocketGroup } from "../support/sockets/socketGroup.ts"

const KINDS: ReadonlyArray<NetworkKind> = ["memory", "http2", "tcp", "unary"]
const NODES = [1, 2, 3, 4]
const byText = Quorum.matching((d: { readonly text: string }) => d.text)

const broadcast = (text: string, timeoutMs = LONG_TIMEOUT.timeout) =>
  ReliableBroadcast.use((rb) => rb.broadcast({ text }, { policy: byText, timeout: timeoutMs }))

/** Broadcasts with a policy that requires a reply from every node. */
const broadcastToAll = (text: string) =>
  ReliableBroadcast.use((rb) => rb.broadcast({ text }, { ...LONG_TIMEOUT, policy: Quorum.all() }))

/** A broadcast that bypasses the typed client, so that a test can inspect the call table. */
const rawCall: QuorumCallSpec<Uint8Array, Uint8Array> = {
  name: "rb.v1.ReliableBroadcast/Broadcast",
  method: getMethodId("rb.v1.ReliableBroadcast/Broadcast"),
  call: "multiparty",
  targets: NODES,
  body: () => new Uint8Array([0x0a, 1, 0x61]),
  decode: (body) => body,
  policy: Quorum.matching((body) => body),
  timeoutMs: 300_000
}

describe.each(KINDS)("reliable broadcast over %s", (kind) => {
  const socketGroup = SocketGroup.effect({ network: kind, size: 4, faults: "byzantine" })

  it.live("delivers sequential and concurrent broadcasts on four nodes", () =>
    Effect.gen(function* () {
      const { node, client } = yield* socketGroup
      for (const id of NODES) yield* Layer.build(node(id, Bracha))
      yield* Effect.gen(function* () {
        for (let i = 0; i < 3; i++)
          assert.strictEqual((yield* broadcast(`hello ${i}`)).text, `hello ${i}`)
        const texts = Array.from({ length: 200 }, (_, i) => `many ${i}`)
        const all = yield* Effect.forEach(texts, (text) => broadcast(text), {
          concurrency: "unbounded"
        })
        assert.deepStrictEqual(
          all.map(({ text }) => text),
          texts
        )
      }).pipe(Effect.provide(ReliableBroadcast.layer.pipe(Layer.provide(client))))
    }).pipe(Effect.scoped)
  )

  it.live("completes a call that was made before the nodes started", () =>
    Effect.gen(function* () {
      const { node, client } = yield* socketGroup
      const call = yield* broadcast("early").pipe(
        Effect.provide(ReliableBroadcast.layer.pipe(Layer.provide(client))),
        Effect.forkScoped({ startImmediately: true })
      )
      for (const id of NODES) yield* Layer.build(node(id, Bracha))
      assert.strictEqual((yield* Fiber.join(call)).text, "early")
    }).pipe(Effect.scoped)
  )

  it.live("starts a client while a node is down, and reports the node and the reason", () =>
    Effect.gen(function* () {
      const { node, client } = yield* socketGroup
      for (const id of [1, 2, 4]) yield* Layer.build(node(id, Bracha))
      const isKnown = ({ isUp, detail }: PeerStatus) =>
        isUp || !detail!.endsWith("not connected yet")
      const nodes = yield* ReliableBroadcast.nodeChanges.pipe(
        Stream.filter((all) => all.every(isKnown) && all.filter(({ isUp }) => isUp).length === 3),
        Stream.runHead,
        Effect.provide(ReliableBroadcast.layer.pipe(Layer.provide(client)))
      )
      const last = Option.getOrThrow(nodes).at(-1)!
      assert.deepInclude(last, { node: 3, isUp: false })
      assert.match(last.detail!, /refused/)
    }).pipe(Effect.scoped)
  )

  it.live("keeps serving a client while nodes stop and restart", () =>
    Effect.gen(function* () {
      const { node, client } = yield* socketGroup
      const scopes = new Map<number, Scope.Closeable>()
      const start = Effect.fnUntraced(function* (id: number) {
        const scope = yield* Scope.make()
        yield* Effect.addFinalizer(() => Scope.close(scope, Exit.void))
        scopes.set(id, scope)
        yield* Layer.buildWithScope(node(id, Bracha), scope)
      })
      for (const id of NODES) yield* start(id)
      yield* Effect.gen(function* () {
        // A busy node that started late may reject the first session. Get past that before the
        // restarts.
        yield* Effect.retry(broadcastToAll("with four"), Schedule.spaced(20))
        for (const id of [1, 4]) {
          yield* Scope.close(scopes.get(id)!, Exit.void)
          assert.strictEqual((yield* broadcast(`without ${id}`)).text, `without ${id}`)
          yield* start(id)
          // A restarted node rejects sessions that predate it, so the client opens a new session.
          const replies = yield* Effect.retry(broadcastToAll(`after ${id}`), Schedule.spaced(20))
          assert.strictEqual(replies.length, 4)
        }
      }).pipe(Effect.provide(ReliableBroadcast.layer.pipe(Layer.provide(client))))
    }).pipe(Effect.scoped)
  )

  it.live("frees the client's state for an interrupted call, whether or not the nodes are up", () =>
    Effect.gen(function* () {
      const { client, node } = yield* socketGroup
      const context = yield* Layer.build(Layer.provide(ClientLinks.layer, client))
      const links = Context.get(context, ClientLinks)
      const interrupted = Effect.gen(function* () {
        const call = yield* Effect.forkChild(quorumCall(links, rawCall), {
          startImmediately: true
        })
        assert.strictEqual(links.size()["calls"], 1)
        yield* Fiber.interrupt(call)
        assert.strictEqual(links.size()["calls"], 0)
      })
      yield* interrupted
      for (const id of NODES) yield* Layer.build(node(id, Bracha))
      yield* quorumCall(links, rawCall)
      yield* interrupted
      const { sessions, ...rest } = links.size()
      assert.deepStrictEqual(new Set(Object.values(rest)), new Set([0]))
      assert.strictEqual(sessions, 1)
    }).pipe(Effect.scoped)
  )
})

it.live("a client reports an address that belongs to a different node than expected", () =>
  Effect.gen(function* () {
    const { node, client, config } = yield* SocketGroup.effect({
      network: "memory",
      size: 4,
      faults: "byzantine"
    })
    for (const id of NODES) yield* Layer.build(node(id, Bracha))
    const [one, two, ...others] = config.nodes
    const swapped = [
      { ...one!, address: two!.address },
      { ...two!, address: one!.address }
    ]
    const group = Group.layer({ ...config, nodes: [...swapped, ...others] })
    const wrong = Layer.merge(client, group)
    const failed = yield* broadcastToAll("x").pipe(
      Effect.flip,
      Effect.provide(ReliableBroadcast.layer.pipe(Layer.provide(wrong)))
    )
    assert.match(
      failed.message,
      /is node [12], expected node [12]; check the addresses in the group file/
    )
  }).pipe(Effect.scoped)
)

it.live("a client redirects a pending call when the nodes' addresses change", () =>
  Effect.gen(function* () {
    const { node, client, config } = yield* SocketGroup.effect({
      network: "memory",
      size: 4,
      faults: "byzantine"
    })
    for (const id of NODES) yield* Layer.build(node(id, Bracha))
    const nodes = config.nodes.map(({ id }) => ({ id, address: `127.0.0.1:${id}` }))
    const right = parseGroup(config, "right") as ParsedGroup
    const old = parseGroup({ ...config, nodes }, "old") as ParsedGroup
    const isKnown = yield* Deferred.make<void>()
    const watch = (changed: (group: ParsedGroup) => void) =>
      Effect.andThen(
        Effect.andThen(
          Deferred.await(isKnown),
          Effect.sync(() => changed(right))
        ),
        Effect.never
      )
    const group = Layer.succeed(Group, { ...old, watch })
    yield* Effect.gen(function* () {
      const call = yield* Effect.forkChild(broadcast("moved"), { startImmediately: true })
      yield* Deferred.succeed(isKnown, undefined)
      assert.strictEqual((yield* Fiber.join(call)).text, "moved")
    }).pipe(Effect.provide(ReliableBroadcast.layer.pipe(Layer.provide(Layer.merge(client, group)))))
  }).pipe(Effect.scoped)
)
