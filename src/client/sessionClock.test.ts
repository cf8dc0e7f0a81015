/** Tests that every member of a non-durable group accepts a new client's first session. */

import { describe, expect, it } from "vitest"
import {
  callGroup,
  getRecipients,
  getSessionStartMs,
  START_MS,
  TestClient
} from "../../test/support/harnesses/callTable.ts"
import { LIMITS } from "../base/limits.ts"

const AHEAD = LIMITS.sessionAheadMsMax
const WAIT_MS = 2 * LIMITS.retryMsMin
const DAY_MS = 86_400_000

/** The watermark of a member that started `ageMs` before the test. */
const startedAgo = (ageMs: number): number => START_MS - ageMs + AHEAD

/** Returns the only session that the client has used, because a call must never have two. */
const getOpenedMs = (client: TestClient): number => {
  const asked = client.asked()
  expect(new Set(asked.map(({ message }) => message.session)).size).toBe(1)
  return getSessionStartMs(asked[0]!)
}

describe.each([
  { model: "crash", nodes: 3 },
  { model: "byzantine", nodes: 4 }
] as const)("the first session in a non-durable $model group", ({ model, nodes }) => {
  /** Connects a client to all members but the last, which have run for `ageMs`. */
  const connect = (ageMs: number): TestClient => {
    const client = new TestClient({ model, nodes, durable: false })
    for (let node = 1; node < nodes; node++) client.hello(node, startedAgo(ageMs))
    return client
  }

  it.each(
    [5, DAY_MS].flatMap((ageMs) => [0, WAIT_MS - 1, WAIT_MS, 3_000].map((ms) => [ageMs, ms]))
  )(
    "suits a member that has just joined peers aged %i ms and takes %i ms to connect",
    (age, ms) => {
      const client = connect(age)
      callGroup(client)
      client.pass(ms)
      client.hello(nodes, startedAgo(0))
      expect(getRecipients(client.sent)).toEqual(client.system.members)
      const openedMs = getOpenedMs(client)
      expect(openedMs).toBeGreaterThan(startedAgo(0))
      expect(openedMs).toBeLessThanOrEqual(client.nowMs + AHEAD + 1)
    }
  )

  it("suits a member whose estimate of cluster time is ahead of the others", () => {
    const client = connect(DAY_MS)
    callGroup(client)
    client.pass(WAIT_MS - 1)
    client.hello(nodes, startedAgo(-1_000), client.nowMs + 1_000)
    expect(getOpenedMs(client)).toBeGreaterThan(startedAgo(-1_000))
  })

  it("is not dated ahead if all members have run for long but are slow to connect", () => {
    const client = new TestClient({ model, nodes, durable: false })
    callGroup(client)
    client.pass(1_000)
    for (const node of client.system.members) client.hello(node, startedAgo(DAY_MS))
    expect(getOpenedMs(client)).toBe(client.nowMs)
  })

  it.each([10, 5_000])("opens without a failed member within a timeout of %i ms", (timeoutMs) => {
    const client = connect(DAY_MS)
    client.call({ call: "multiparty", timeoutMs })
    client.pass(Math.min(WAIT_MS, timeoutMs / 2))
    expect(getOpenedMs(client)).toBeGreaterThan(startedAgo(0))
    callGroup(client)
    expect(client.asked()).toHaveLength(nodes - 1)
  })

  it("waits anew if the call that it was waiting for is canceled", () => {
    const client = connect(DAY_MS)
    const canceled = callGroup(client)
    client.pass(50)
    callGroup(client)
    client.core.cancel(canceled.id)
    client.pass(WAIT_MS)
    expect(getOpenedMs(client)).toBeGreaterThan(startedAgo(-50))
  })

  it("suits a member that started alone with a slow clock and will correct its watermark", () => {
    const client = new TestClient({ model, nodes, durable: false })
    client.hello(1, startedAgo(DAY_MS + 2_000), START_MS - DAY_MS)
    for (let node = 2; node <= nodes; node++) client.hello(node, startedAgo(DAY_MS))
    callGroup(client)
    expect(getOpenedMs(client)).toBeGreaterThan(startedAgo(2_000))
  })
})

it.each([
  { watermarkMs: START_MS + DAY_MS, clockMs: START_MS + DAY_MS },
  { watermarkMs: 2 ** 50, clockMs: START_MS },
  { watermarkMs: 0, clockMs: 0 }
])("a Byzantine hello of %j neither moves nor delays the first session", (hello) => {
  const client = new TestClient({ model: "byzantine", nodes: 4, durable: false })
  callGroup(client)
  for (const node of [2, 3]) client.hello(node, startedAgo(DAY_MS))
  for (let ms = 0; ms < WAIT_MS; ms += 10) {
    client.hello(1, hello.watermarkMs, hello.clockMs)
    client.pass(10)
  }
  expect(getOpenedMs(client)).toBe(client.nowMs + AHEAD - LIMITS.retryMsMin)
})
