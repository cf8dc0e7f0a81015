import { assert, describe, it } from "@effect/vitest"
import { Deferred, Effect, Fiber, Stream } from "effect"
import { TestClock } from "effect/testing"
import { TestClient } from "../../../test/support/harnesses/callTable.ts"
import { LIMITS } from "../../base/limits.ts"
import { all } from "../../quorum/Policy.ts"
import { watchNodes } from "./nodeChanges.ts"

/** Makes a call and has the nodes reply in the given order, 5 ms apart. */
const replyAfter = (client: TestClient, order: ReadonlyArray<number>): void => {
  client.call({ policy: all() })
  const asked = client.asked()
  for (const node of order) {
    client.pass(5)
    client.reply(asked.find(({ to }) => to === node)!, 1)
  }
}

describe("a client's node list", () => {
  it("is sorted by latency, with connected nodes first", () => {
    const client = new TestClient({ nodes: 4 })
    client.up(1, 2, 3)
    client.down(4, "connection refused")
    assert.deepEqual(client.port.nodes(), [
      { node: 1, isUp: true },
      { node: 2, isUp: true },
      { node: 3, isUp: true },
      { node: 4, isUp: false, detail: "connection refused" }
    ])
    client.up(4)
    replyAfter(client, [3, 4, 1, 2])
    client.down(3, "reset")
    assert.deepEqual(client.port.nodes(), [
      { node: 4, isUp: true, latencyMs: 10 },
      { node: 1, isUp: true, latencyMs: 15 },
      { node: 2, isUp: true, latencyMs: 20 },
      { node: 3, isUp: false, detail: "reset", latencyMs: 5 }
    ])
  })

  it("is reordered by a sustained latency change but not by one slow reply", () => {
    const client = new TestClient().up(1, 2, 3)
    replyAfter(client, [1, 2, 3])
    const order = () => client.port.nodes().map(({ node }) => node)
    client.call({ policy: all() })
    const [one, two, three] = client.asked()
    client.pass(5)
    for (const attempt of [two!, three!]) client.reply(attempt, 1)
    // Node 1's handler runs for an hour.
    client.pass(3_600_000)
    client.reply(one!, 1)
    assert.deepEqual(order(), [1, 2, 3])
    for (let i = 0; i < 10; i++) replyAfter(client, [3, 2, 1])
    assert.deepEqual(order(), [3, 2, 1])
  })

  it("measures latency from replies after the call completes but not from rejections", () => {
    const client = new TestClient().up(1, 2, 3)
    client.call()
    const [one, two, three] = client.asked()
    client.pass(10)
    client.reply(one!, 1)
    client.reply(two!, 1)
    client.pass(10)
    client.reply(three!, 1)
    client.call()
    client.fail(client.asked()[0]!, "resource_exhausted")
    const latencies = client.port.nodes().map(({ latencyMs }) => latencyMs)
    assert.deepEqual(latencies, [10, 10, 20])
  })

  it.effect("gives a slow consumer only the latest order, without duplicates", () =>
    Effect.gen(function* () {
      const client = new TestClient().up(1, 2, 3)
      const seen: Array<string> = []
      const busy = yield* Deferred.make<void>()
      const watching = yield* watchNodes(client.port).pipe(
        Stream.runForEach((nodes) => {
          seen.push(nodes.map(({ node }) => node).join(""))
          return Deferred.await(busy)
        }),
        Effect.forkChild({ startImmediately: true })
      )
      yield* TestClock.adjust(LIMITS.tickMs)
      replyAfter(client, [2, 1, 3])
      yield* TestClock.adjust(LIMITS.tickMs)
      for (let i = 0; i < 20; i++) replyAfter(client, [3, 2, 1])
      yield* Deferred.succeed(busy, undefined)
      yield* TestClock.adjust(10 * LIMITS.tickMs)
      assert.deepEqual(seen, ["123", "321"])
      yield* Fiber.interrupt(watching)
    })
  )
})
