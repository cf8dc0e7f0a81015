/** Tests hedged calls in virtual time. */
import { describe, expect, it } from "vitest"
import {
  EMPTY_SIZE,
  formatResult,
  getRecipients,
  type SentRequest,
  TestClient,
  unwrapResult
} from "../../test/support/harnesses/callTable.ts"
import { all, first, fold, matching } from "../quorum/Policy.ts"
import { makeThresholdQuorum } from "../quorum/QuorumSystem.ts"
import type { Vote } from "../quorum/Vote.ts"
import { LATENCY_STALE_MS } from "./retries.ts"

const HEDGE_MS = 50
const LATENCIES_MS: Readonly<Record<number, number>> = { 1: 30, 2: 2, 3: 20, 4: 10, 5: 40 }

/** Returns a client that has measured five nodes. From nearest to farthest: 2, 4, 3, 1, 5. */
const measured = (): TestClient => {
  const client = new TestClient({ nodes: 5 }).up(1, 2, 3, 4, 5)
  client.call({ policy: all() })
  const asked = client.asked().sort((a, b) => LATENCIES_MS[a.to]! - LATENCIES_MS[b.to]!)
  let passedMs = 0
  for (const attempt of asked) {
    client.pass(LATENCIES_MS[attempt.to]! - passedMs)
    passedMs = LATENCIES_MS[attempt.to]!
    client.reply(attempt, 0)
  }
  return client
}
const hedged = { hedgeMs: HEDGE_MS }

describe("a hedged call", () => {
  it("contacts only the nearest sufficient nodes while they respond", () => {
    const client = measured()
    for (let i = 0; i < 10; i++) {
      const call = client.call(hedged)
      const asked = client.asked()
      expect(getRecipients(asked)).toEqual([2, 3, 4])
      for (const attempt of asked) client.reply(attempt, i)
      expect(unwrapResult(call)).toHaveLength(3)
    }
    client.pass(HEDGE_MS)
    expect(client.take()).toEqual([])
    expect(client.core.size()).toEqual({ ...EMPTY_SIZE, sessions: 5 })
  })

  it("contacts as many nodes as its policy needs", () => {
    const client = measured()
    client.call({ ...hedged, policy: first() })
    expect(getRecipients(client.asked())).toEqual([2])
    const options = { quorum: ({ quorum }: { quorum: TestClient["system"]["quorum"] }) => quorum }
    client.call({ ...hedged, policy: matching((n) => n, options) })
    expect(getRecipients(client.asked())).toEqual([2, 3, 4])
    client.call({ ...hedged, policy: all() })
    expect(getRecipients(client.asked())).toEqual([1, 2, 3, 4, 5])
  })

  it("contacts the remaining nodes after the delay and demotes the unresponsive node", () => {
    const client = measured()
    const call = client.call<ReadonlyArray<Vote<number>>>(hedged)
    const [silent, ...near] = client.asked()
    for (const attempt of near) client.reply(attempt, 1)
    client.pass(HEDGE_MS - 1)
    expect(client.take()).toEqual([])
    client.pass(1)
    const others = client.asked()
    expect(getRecipients(others)).toEqual([1, 5])
    client.reply(others[0]!, 1)
    expect(unwrapResult(call).map(({ from }) => from)).toEqual([1, 3, 4])
    client.call(hedged)
    expect(getRecipients(client.asked())).toEqual([1, 3, 4])
    client.reply(silent!, 1)
    client.call(hedged)
    expect(getRecipients(client.asked())).toEqual([2, 3, 4])
  })

  it.each<[string, (client: TestClient, attempt: SentRequest) => void]>([
    ["fails", (client, attempt) => client.fail(attempt, "internal")],
    ["is overloaded", (client, attempt) => client.fail(attempt, "resource_exhausted")],
    ["loses its link", (client, { to }) => client.down(to)]
  ])("contacts the remaining nodes immediately if a near node %s", (_, happens) => {
    const client = measured()
    client.call(hedged)
    happens(client, client.asked()[1]!)
    expect(getRecipients(client.asked())).toEqual([1, 5])
  })

  it("contacts the remaining nodes only after a failure if the delay is infinite", () => {
    const client = measured()
    const call = client.call({ hedgeMs: Number.POSITIVE_INFINITY })
    const [near] = client.asked()
    client.pass(HEDGE_MS)
    expect(client.take()).toEqual([])
    client.fail(near!, "internal")
    expect(getRecipients(client.asked())).toEqual([1, 5])
    client.core.cancel(call.id)
  })

  it("contacts the remaining nodes immediately if the first replies are insufficient", () => {
    const client = measured()
    const two = { quorum: () => makeThresholdQuorum("two", 5, 2) }
    client.call({ ...hedged, policy: matching((n) => n, two) })
    const asked = client.asked()
    expect(getRecipients(asked)).toEqual([2, 4])
    client.reply(asked[0]!, 1)
    client.reply(asked[1]!, 2)
    expect(getRecipients(client.asked())).toEqual([1, 3, 5])
    client.call({
      ...hedged,
      policy: fold(
        0,
        (sum, n: number) => sum + n,
        (sum) => sum === 2
      )
    })
    client.reply(client.asked()[0]!, 1)
    expect(getRecipients(client.asked())).toEqual([1, 3, 4, 5])
  })

  it("requests full replies, so that no digest depends on an unresponsive node", () => {
    const client = measured()
    const two = { quorum: () => makeThresholdQuorum("two", 5, 2) }
    client.call({ ...hedged, policy: matching((n) => n, two) })
    client.pass(HEDGE_MS)
    const asked = client.asked()
    expect(getRecipients(asked)).toEqual([2, 4, 1, 3, 5])
    expect(asked.every(({ message }) => message.designated === undefined)).toBe(true)
  })

  it("reports that the nodes it never contacted did not run it", () => {
    const client = measured()
    const call = client.call({ hedgeMs: 1_000, timeoutMs: 100 })
    client.pass(100)
    expect(formatResult(call.result)).toBe(
      "deadline_exceeded 0/3; " +
        "1 pending (not sent: the hedged call tried closer nodes first); " +
        "2 pending (awaiting reply); 3 pending (awaiting reply); 4 pending (awaiting reply); " +
        "5 pending (not sent: the hedged call tried closer nodes first)"
    )
    const outcomes = call.result?.ok === false ? call.result.outcomes : []
    expect(outcomes.map(({ ran }) => ran)).toEqual(["no", "maybe", "maybe", "maybe", "no"])
  })

  it("releases its state when it is canceled or the client closes", () => {
    const client = measured()
    const call = client.call(hedged)
    client.take()
    client.core.cancel(call.id)
    expect(getRecipients(client.cancels())).toEqual([2, 3, 4])
    client.call(hedged)
    client.take()
    client.core.close()
    expect(getRecipients(client.cancels())).toEqual([2, 3, 4])
    client.pass(HEDGE_MS)
    expect(client.take()).toEqual([])
    expect(client.core.size()).toEqual(EMPTY_SIZE)
  })

  it("contacts all nodes if their latencies are unknown or stale", () => {
    const fresh = new TestClient().up(1, 2, 3)
    fresh.call(hedged)
    expect(getRecipients(fresh.asked())).toEqual([1, 2, 3])
    const client = measured()
    client.pass(LATENCY_STALE_MS)
    client.call(hedged)
    expect(getRecipients(client.asked())).toEqual([1, 2, 3, 4, 5])
    client.call(hedged)
    expect(getRecipients(client.asked())).toEqual([2, 3, 4])
  })

  it("contacts all nodes if too few are connected to satisfy its policy", () => {
    const client = measured()
    for (const node of [1, 2, 3]) client.down(node)
    client.call(hedged)
    expect(getRecipients(client.asked())).toEqual([4, 5])
    client.up(1)
    expect(getRecipients(client.asked())).toContain(1)
  })
})
