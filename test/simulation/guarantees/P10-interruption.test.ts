/** P10: A call that is interrupted or times out leaks nothing on the client or on the nodes. */
import { assert, describe, it } from "@effect/vitest"
import { Deferred, Effect, Exit, Fiber, Layer, Scope } from "effect"
import { expect } from "vitest"
import { Prng } from "../../../src/base/prng.ts"
import * as Quorum from "../../../src/quorum/Policy.ts"
import { eventually } from "../../support/eventually.ts"
import { EMPTY_SIZE, TestClient } from "../../support/harnesses/callTable.ts"
import { Kv, unusedHandlers } from "../../support/protocols/services.ts"
import { type NetworkKind, SocketGroup } from "../../support/sockets/socketGroup.ts"
import { bracha, makeProtocol } from "../../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../support/stepped/steppedGroup.ts"

describe("P10: a node", () => {
  /** A protocol whose handler Effects run until the test ends them. */
  const asks = makeProtocol("e", { ask: ["rpc", () => ({ effect: () => [] })] })
  const indexes = [1, 2, 3]
  const called = (deadlineMs: number): SteppedGroup => {
    const group = new SteppedGroup(asks, 3, "crash")
    for (const index of indexes) group.call(1, "ask", {}, { index, deadlineMs })
    expect(group.sizes(1)).toMatchObject({ effects: 3, running: 3 })
    return group
  }

  it("interrupts the Effect of a canceled call, and does not rerun it for a late attempt", () => {
    const group = called(0)
    for (const index of indexes) {
      group.cancel(1, { index })
      group.cancel(1, { index })
      group.call(1, "ask", {}, { index })
    }
    expect(group.sizes(1)).toMatchObject({ effects: 0, running: 0 })
    expect(group.clientReplies.map(({ code }) => code)).toEqual([
      "canceled",
      "canceled",
      "canceled"
    ])
  })

  it("interrupts the Effect of a call at its deadline", () => {
    const group = called(500)
    group.atMs += 499
    group.pass()
    expect(group.sizes(1)).toMatchObject({ effects: 3, running: 3 })
    group.atMs++
    group.pass()
    expect(group.sizes(1)).toMatchObject({ effects: 0, running: 0 })
  })

  it("finishes a canceled multiparty call without sending a reply", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.callAll("broadcast", { text: "a" })
    for (const id of group.ids) group.cancel(id)
    group.pass()
    expect(group.clientReplies).toEqual([])
    for (const id of group.ids) {
      expect(group.ended(id)).toEqual([1])
      expect(group.sizes(id)).toMatchObject({ instances: 0, replies: 1, sent: 0 })
    }
  })
})

describe("P10: the call table", () => {
  it("is empty after calls end in any way and in any order", () => {
    for (let seed = 1; seed <= 15; seed++) {
      const random = new Prng(seed)
      const client = new TestClient().up(1, 2)
      const calls = Array.from({ length: 40 }, () =>
        client.call({
          call: random.pick(["multiparty", "quorum", "rpc", "multicast"] as const),
          timeoutMs: 1 + random.below(3_000)
        })
      )
      for (const { id } of calls) {
        if (random.chance(500)) client.core.cancel(id)
        if (random.chance(100)) client.pass(random.below(100))
        if (random.chance(50)) client.up(3)
      }
      client.pass(3_000)
      const { sessions, ...rest } = client.core.size()
      const { sessions: _, ...nothing } = EMPTY_SIZE
      expect([seed, rest]).toEqual([seed, nothing])
      // There is one session for the group, and one for each node that was connected.
      expect(sessions).toBeLessThanOrEqual(4)
    }
  })

  it("sends a cancellation only to the nodes that are still processing the call", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = client.call({ policy: Quorum.all<number>() as never })
    const [one] = client.asked()
    client.reply(one!, 1)
    client.down(3)
    client.core.cancel(call.id)
    expect(client.cancels().map(({ to }) => to)).toEqual([2])
  })
})

const KINDS: ReadonlyArray<NetworkKind> = ["memory", "http2", "tcp", "slow http2"]
describe.each(KINDS)("P10: over %s", (kind) => {
  const held = Deferred.makeUnsafe<void>()
  let inside = 0
  let mostInside = 0
  /** Counts the handler Effects that are running. */
  const Counting = Kv.protocol({
    ...unusedHandlers,
    read: ({ reply }) =>
      Effect.sync(() => {
        mostInside = Math.max(mostInside, ++inside)
      }).pipe(
        Effect.andThen(Deferred.await(held)),
        Effect.as(reply({ value: Uint8Array.of(1) })),
        Effect.ensuring(Effect.sync(() => inside--))
      )
  })
  const read = (timeoutMs: number) =>
    Kv.use((it) => it.read({ key: "a" }, { policy: Quorum.first(), to: [1], timeout: timeoutMs }))
  const until = (what: () => boolean) =>
    Effect.promise(() => eventually(() => assert.isTrue(what())))

  it.live("cancels interrupted and timed-out calls on the node as well", () =>
    Effect.gen(function* () {
      const socketGroup = yield* SocketGroup.effect({ network: kind, size: 1, f: 0 })
      yield* Layer.build(socketGroup.node(1, Counting))
      const scope = yield* Scope.make()
      const client = yield* Layer.buildWithScope(Layer.provide(Kv.layer, socketGroup.client), scope)
      yield* Effect.gen(function* () {
        const calls = yield* Effect.forEach(Array.from({ length: 20 }), () =>
          Effect.forkChild(read(60_000), { startImmediately: true })
        )
        yield* until(() => inside === 20)
        yield* Effect.forEach(calls, Fiber.interrupt)
        yield* until(() => inside === 0)
        const late = yield* Effect.flip(read(60))
        assert.strictEqual((late as { code?: string }).code, "deadline_exceeded")
        yield* until(() => inside === 0)
        assert.strictEqual(mostInside, 20)
        yield* Effect.forkChild(Effect.exit(read(60_000)), { startImmediately: true })
        yield* until(() => inside === 1)
      }).pipe(Effect.provide(client))
      // The client ends in the middle of a call.
      yield* Scope.close(scope, Exit.void)
      yield* until(() => inside === 0)
    }).pipe(Effect.scoped)
  )
})
