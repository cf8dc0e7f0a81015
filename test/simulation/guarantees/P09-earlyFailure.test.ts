/**
 * P9: A call that can no longer succeed fails immediately. The error reports the number of replies
 * needed, the number received, and the outcome at every node.
 */
import { assert, describe, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { expect } from "vitest"
import type { CallError } from "../../../src/client/effect/CallError.ts"
import { Group } from "../../../src/group/Group.ts"
import * as Quorum from "../../../src/quorum/Policy.ts"
import { EMPTY_SIZE, formatResult, TestClient } from "../../support/harnesses/callTable.ts"
import { Bracha, Kv } from "../../support/protocols/services.ts"
import { type NetworkKind, SocketGroup } from "../../support/sockets/socketGroup.ts"

describe("P9: the call table", () => {
  it("keeps a call pending only while it can succeed, for any mix of replies and failures", () => {
    for (let nodes = 1; nodes <= 5; nodes++) {
      for (let needed = 1; needed <= nodes; needed++) {
        for (let order = 0; order < 2 ** nodes; order++) {
          const client = new TestClient({ nodes }).up(
            ...Array.from({ length: nodes }, (_, i) => i + 1)
          )
          const call = client.call({ policy: Quorum.threshold<number>(needed) })
          let [received, failed] = [0, 0]
          for (const attempt of client.asked()) {
            const over = received >= needed || failed > nodes - needed
            assert.strictEqual(call.result !== undefined, over, `${nodes} ${needed} ${order}`)
            if (over) break
            const succeeds = ((order >> (attempt.to - 1)) & 1) === 1
            if (succeeds) client.reply(attempt, 1)
            else client.fail(attempt, "handler_failed", { detail: `at ${attempt.to}` })
            if (succeeds) received++
            else failed++
          }
          const { result } = call
          if (result === undefined || result.ok) continue
          expect([result.code, result.needed, result.received]).toEqual([
            "handler_failed",
            needed,
            received
          ])
          expect(result.outcomes).toHaveLength(nodes)
        }
      }
    }
  })

  const refuse = (client: TestClient, ...nodes: ReadonlyArray<number>): void => {
    for (const node of nodes) client.core.linkRejected(node, "wrong_group", "another digest")
  }

  it("does not wait for nodes that have permanently rejected the client", () => {
    const client = new TestClient()
    const [call, group] = [client.call(), client.call({ call: "multiparty" })]
    refuse(client, 1)
    expect([call.result, group.result]).toEqual([undefined, undefined])
    refuse(client, 3)
    const expected =
      "wrong_group 0/2; 1 failed (wrong_group: another digest); " +
      "2 pending (unreachable: not connected yet); 3 failed (wrong_group: another digest)"
    expect([formatResult(call.result), formatResult(group.result)]).toEqual([expected, expected])
    const later = client.call()
    expect(formatResult(later.result)).toBe(expected)
    expect(client.core.size()).toEqual(EMPTY_SIZE)
  })

  it("waits for those nodes again once they accept the client or are only unreachable", () => {
    const client = new TestClient()
    refuse(client, 1, 2, 3)
    client.up(1)
    client.down(2)
    const call = client.call()
    expect(call.result).toBeUndefined()
    client.up(2)
    for (const attempt of client.asked()) client.reply(attempt, 1)
    expect(call.result?.ok).toBe(true)
  })
})

const KINDS: ReadonlyArray<NetworkKind> = ["memory", "http2", "slow http2"]
describe.each(KINDS)("P9: over %s", (kind) => {
  it.live("fails a call from the wrong group immediately, despite a long timeout", () =>
    Effect.gen(function* () {
      const group = yield* SocketGroup.effect({ network: kind, size: 3 })
      for (const id of [1, 2, 3]) yield* Layer.build(group.node(id, Bracha))
      const other = Layer.orDie(Group.layer({ ...group.config, durable: true }))
      const client = Layer.provide(Kv.layer, Layer.merge(group.client, other))
      const read = Kv.use((it) =>
        it.read({ key: "a" }, { policy: Quorum.majority(), timeout: 300_000 })
      )
      const failed = (yield* Effect.flip(Effect.provide(read, client))) as CallError
      assert.strictEqual(failed.reason, "wrong_group")
      assert.deepStrictEqual([failed.needed, failed.received], [2, 0])
      assert.isAtLeast(failed.outcomes.filter(({ reason }) => reason === "wrong_group").length, 2)
    }).pipe(Effect.scoped)
  )
})
