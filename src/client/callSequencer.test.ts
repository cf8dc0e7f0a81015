/** Tests calls that wait for an index in a session. clientSession.test.ts covers sessions. */

import { describe, expect, it } from "vitest"
import {
  bytes,
  type Caller,
  callGroup,
  callNode,
  formatResult,
  getIndexes,
  type SentRequest,
  TestClient
} from "../../test/support/harnesses/callTable.ts"
import { LIMITS } from "../base/limits.ts"
import { all, first } from "../quorum/Policy.ts"
import type { CallKind } from "../wire/messages/message.ts"

describe("the call window", () => {
  const small = { windowCalls: 8 }
  const many = (start: (i: number) => Caller<unknown>, count: number) =>
    Array.from({ length: count }, (_, i) => start(i))

  it.each<CallKind>(["multiparty", "rpc"])(
    "queues excess %s calls and sends them in order",
    (call) => {
      const client = new TestClient({ limits: small }).up(1, 2, 3)
      many((i) => client.call({ call, targets: [2], policy: first(), body: () => bytes(i) }), 20)
      const sent: Array<number> = []
      for (let asked = client.asked(); asked.length > 0; asked = client.asked()) {
        for (const { message } of asked) {
          expect(message.index).toBeLessThan(message.ackedBelow + 8)
          sent.push(message.body[0]!)
        }
        client.reply(asked[0]!, 1)
        // Finish the remaining calls in reverse order. Only the lowest index advances the window.
        for (const attempt of asked.slice(1).reverse()) client.reply(attempt, 1)
      }
      expect(sent).toEqual(Array.from({ length: 20 }, (_, i) => i))
      expect(client.core.size()).toMatchObject({ calls: 0, waiting: 0, bytes: 0 })
    }
  )

  it("counts each call of a bundle, so that a node need not refuse any", () => {
    const client = new TestClient().up(1, 2, 3)
    many(() => client.call({ call: "multiparty", targets: [1], operations: 60 }), 100)
    expect(60 * client.asked().length).toBeLessThanOrEqual(LIMITS.windowCalls)
  })

  it("tells the nodes once about its abandoned calls, if a later one is pending", () => {
    const client = new TestClient({ limits: small }).up(1, 2, 3)
    const [, ...abandoned] = many(() => callGroup(client), 3)
    const [, last] = many(() => callGroup(client), 2)
    const [first] = client.asked()
    for (const { id } of [...abandoned, last!]) client.core.cancel(id)
    client.cancels()
    client.pass(LIMITS.retryMsMin)
    expect(client.asked()).toEqual([])
    client.reply(first!, 1)
    client.pass(LIMITS.retryMsMin)
    const resent = { message: { index: 4, ackedBelow: 4 } }
    expect(client.asked()).toMatchObject([resent, resent, resent])
    client.pass(LIMITS.retryMsMax)
    expect(client.asked()).toEqual([])
  })

  it("removes a queued call that is canceled or times out", () => {
    const client = new TestClient({ limits: small }).up(1, 2, 3)
    many(() => callGroup(client), 8)
    const waiting = many(() => callGroup(client), 1_000)
    const late = client.call({ call: "multiparty", timeoutMs: 30 })
    const last = callGroup(client)
    const asked = client.asked()
    for (const { id } of waiting) client.core.cancel(id)
    client.pass(30)
    expect(formatResult(late.result)).toContain("1 pending (not sent: queued behind earlier calls)")
    expect(client.core.size()).toMatchObject({ calls: 9, waiting: 1, timers: 9 })
    expect(client.take()).toEqual([])
    for (const attempt of asked.slice(0, 3)) client.reply(attempt, 1)
    expect(getIndexes(client.asked())).toEqual([9, 9, 9])
    client.core.cancel(last.id)
  })

  it("P14: does not let long polls delay other calls", () => {
    const client = new TestClient({ limits: small }).up(1, 2, 3)
    const call = { call: "rpc", targets: [2], policy: first() } as const
    for (let i = 0; i < 2 * LIMITS.clientSessionsMax; i++) {
      client.call({ ...call, isLongPoll: true })
      client.take()
      many(() => client.call(call), small.windowCalls)
      const asked = client.asked()
      expect(asked).toHaveLength(small.windowCalls)
      for (const attempt of asked) client.reply(attempt, 1)
    }
  })

  it("P14: does not let a stuck node delay calls to other nodes", () => {
    const client = new TestClient({ limits: small }).up(1, 2, 3)
    const answer = () => {
      for (let asked = client.asked(); asked.length > 0; asked = client.asked()) {
        for (const attempt of asked) if (attempt.to !== 3) client.reply(attempt, 1)
      }
    }
    const stuck = [
      ...many(() => client.call({ policy: all() }), 50),
      ...many(() => callNode(client, 3), 50)
    ]
    answer()
    for (let i = 0; i < 50; i++) {
      const others = [client.call(), callNode(client, 1), callNode(client, 2)]
      answer()
      for (const call of others) expect(formatResult(call.result)).toBe("ok")
    }
    for (const call of stuck) expect(call.result).toBeUndefined()
    // Node 3 has 8 calls in flight and 92 queued. Completed calls have left its queue.
    expect(client.core.size()).toMatchObject({ calls: 100, waiting: 92 })
  })

  it("moves on to a new session if one call stays open", () => {
    const client = new TestClient({ limits: small }).up(1, 2, 3)
    const slow = callGroup(client)
    const [first] = client.asked()
    const sessions = new Set<string>()
    for (let i = 0; i < 50; i++) {
      const call = callGroup(client)
      const [attempt] = client.asked()
      sessions.add(attempt!.message.session)
      client.reply(attempt!, 1)
      expect(call.result?.ok).toBe(true)
    }
    // The second session carries all later calls, because none of them stays open.
    expect(sessions.size).toBe(2)
    client.reply(first!, 1)
    expect(slow.result?.ok).toBe(true)
  })

  it("blocks new calls if every session has a call that stays open", () => {
    const client = new TestClient({ limits: small }).up(1, 2, 3)
    const slow: Array<SentRequest> = []
    let sent = 0
    for (let i = 0; i < 200; i++) {
      callGroup(client)
      const [attempt] = client.asked()
      if (attempt === undefined) continue
      if (sent++ % 4 === 0) slow.push(attempt)
      else client.reply(attempt, 1)
    }
    expect(sent).toBe(LIMITS.clientSessionsMax * small.windowCalls)
    expect(client.core.size()).toMatchObject({
      waiting: 200 - sent,
      sessions: LIMITS.clientSessionsMax
    })
    for (const attempt of slow) client.reply(attempt, 1)
    while (client.core.size()["calls"]! > 0)
      for (const attempt of client.asked()) client.reply(attempt, 1)
  })

  it("limits in-flight bytes to linkQueueBytesMax / 4 but always allows one call", () => {
    const limits = { linkQueueBytesMax: 400 }
    const client = new TestClient({ limits }).up(1, 2, 3)
    const sized = (size: number, metadata?: Uint8Array) =>
      client.call({ targets: [1], policy: first(), body: () => new Uint8Array(size), metadata })
    sized(50, new Uint8Array(10))
    sized(40)
    sized(1)
    sized(300)
    sized(1)
    const sizes = (asked: ReadonlyArray<SentRequest>) =>
      asked.map(({ message }) => message.body.length)
    const early = client.asked()
    expect(sizes(early)).toEqual([50, 40])
    expect(client.core.size()).toMatchObject({ waiting: 3, bytes: 100 })
    client.reply(early[1]!, 1)
    const [small] = client.asked()
    expect(small!.message.body).toHaveLength(1)
    client.reply(early[0]!, 1)
    expect(client.take()).toEqual([])
    client.reply(small!, 1)
    const [large] = client.asked()
    expect(large!.message.body).toHaveLength(300)
    client.reply(large!, 1)
    expect(sizes(client.asked())).toEqual([1])
  })

  it("frees its capacity when a refused link fails the calls", () => {
    const client = new TestClient({ limits: { windowCalls: 2, clientSessionsMax: 1 } }).up(1, 2, 3)
    const failed = many(() => callNode(client, 1), 4)
    client.take()
    client.core.linkRejected(1, "unauthenticated", "no such key")
    for (const { result } of failed) expect(formatResult(result)).toMatch(/^unauthenticated /)
    expect(client.core.size()).toMatchObject({ calls: 0, waiting: 0, bytes: 0 })
    client.up(1)
    callNode(client, 1)
    expect(client.asked()).toHaveLength(1)
  })

  it("keeps queued calls when a link breaks", () => {
    const client = new TestClient({ limits: { windowCalls: 2 } }).up(1, 2, 3)
    const calls = many(() => callNode(client, 1), 4)
    const asked = client.asked()
    client.down(1)
    for (const attempt of asked) client.reply(attempt, 1)
    expect(client.take()).toEqual([])
    client.up(1)
    for (const attempt of client.asked()) client.reply(attempt, 1)
    expect(calls.every(({ result }) => result?.ok)).toBe(true)
  })
})
