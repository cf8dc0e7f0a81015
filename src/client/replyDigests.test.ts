/** Tests how the call table handles digests that nodes send in place of full replies. */
import { describe, expect, it } from "vitest"
import {
  bytes,
  EMPTY_SIZE,
  getRecipients,
  type SentRequest,
  TestClient,
  type TestClientOptions
} from "../../test/support/harnesses/callTable.ts"
import { sha256 } from "../base/sha256.ts"
import { matching, quorum } from "../quorum/Policy.ts"
import type { Reply } from "../wire/messages/message.ts"
import type { CallSpec } from "./callTypes.ts"
import { DESIGNATION_COOLDOWN_MS } from "./retries.ts"

const same = matching((value: number) => value, { quorum: (system) => system.quorum })

const start = (spec: Partial<CallSpec<number, number>> = {}, options?: TestClientOptions) => {
  const client = new TestClient({ nodes: 4, model: "byzantine", ...options }).up(1, 2, 3, 4)
  const call = client.call<number>({ call: "multiparty", policy: same, ...spec })
  const asked = client.asked()
  const designatedAttempt = asked.find(({ to, message }) => message.designated === to)
  const others = asked.filter((one) => one !== designatedAttempt)
  /** Makes a node send the digest of its reply. */
  const digest = ({ to, message }: SentRequest, value: number, more: Partial<Reply> = {}): void => {
    const { session, index } = message
    const body = sha256(bytes(value))
    client.core.onReply(to, { kind: "reply", session, index, node: 1, body, ...more })
  }
  return { client, call, asked, named: designatedAttempt!, others, digest }
}

describe("a call that needs matching replies", () => {
  it("designates one node for the full reply and rotates among connected nodes", () => {
    const { client, asked } = start()
    expect(new Set(asked.map(({ message }) => message.designated)).size).toBe(1)
    const named = new Set<number | undefined>()
    client.down(2)
    for (let i = 0; i < 8; i++) {
      client.call({ call: i % 2 === 0 ? "quorum" : "multiparty", policy: same })
      named.add(client.asked()[0]!.message.designated)
    }
    expect([...named].sort()).toEqual([1, 3, 4])
  })

  it("completes with one full reply and enough matching digests, in any order", () => {
    for (const place of [0, 1, 2]) {
      const { client, call, named, others, digest } = start()
      for (const [i, other] of others.slice(0, 2).entries()) {
        if (i === place) client.reply(named, 7)
        digest(other, 7)
      }
      expect(call.result?.ok ?? false).toBe(place < 2)
      if (place === 2) client.reply(named, 7)
      expect(call).toMatchObject({ ends: 1, result: { ok: true, value: 7 } })
      client.pass(10_000)
      expect(client.take()).toEqual([])
      expect({ ...client.core.size(), sessions: 0 }).toEqual(EMPTY_SIZE)
    }
  })

  it("counts tentative digests together with the tentative full reply", () => {
    const policy = matching((value: number) => value, { tentative: true })
    const { client, call, named, others, digest } = start({ policy })
    for (const other of others.slice(0, 2)) digest(other, 7, { tentative: { index: 1, round: 0 } })
    client.tentative(named, 7)
    expect(call.result).toEqual({ ok: true, value: 7 })
  })

  it("requests full replies if the designated node is silent, and avoids it for a while", () => {
    const { client, call, named, others, digest } = start()
    for (const other of others) digest(other, 7)
    client.pass(client.limits.retryMsMin - 1)
    expect(client.take()).toEqual([])
    client.pass(1)
    const again = client.asked()
    expect(getRecipients(again)).toEqual([1, 2, 3, 4])
    expect(again.every(({ message }) => message.designated === undefined)).toBe(true)
    // Digests are ignored once the client has requested full replies.
    for (const other of others) digest(other, 7)
    client.pass(1_000)
    expect([call.result, client.take()]).toEqual([undefined, []])
    for (const other of others) client.reply(other, 7)
    expect(call.result).toEqual({ ok: true, value: 7 })
    const next = () => {
      client.call({ call: "multiparty", policy: same })
      return client.asked()[0]!.message.designated
    }
    expect([next(), next(), next(), next()]).not.toContain(named.to)
    client.pass(DESIGNATION_COOLDOWN_MS)
    expect([next(), next(), next(), next()]).toContain(named.to)
  })

  it("requests full replies at the first digest if the designated node is down", () => {
    const { client, named, others, digest } = start()
    client.down(named.to)
    digest(others[0]!, 7)
    expect(getRecipients(client.asked())).toEqual(getRecipients(others))
  })

  it("requests full replies immediately if the designated reply matches no digest", () => {
    const { client, call, named, others, digest } = start()
    client.reply(named, 9)
    for (const other of others) digest(other, 7)
    const again = client.asked()
    expect(getRecipients(again)).toEqual(getRecipients(others))
    for (const attempt of again) client.reply(attempt, 7)
    expect(call.result).toEqual({ ok: true, value: 7 })
  })

  it("accepts the designated node's reply even if it arrives late", () => {
    const { client, call, named, others, digest } = start()
    for (const other of others) digest(other, 7)
    client.pass(client.limits.retryMsMin)
    client.reply(named, 7)
    expect(call.result).toEqual({ ok: true, value: 7 })
  })

  it("completes despite a node whose digest matches no reply", () => {
    const { client, call, named, others, digest } = start()
    const [liar, ...correct] = others
    digest(liar!, 9)
    client.reply(named, 7)
    for (const other of correct) digest(other, 7)
    expect(call.result).toEqual({ ok: true, value: 7 })
    expect(client.take()).toEqual([])
  })

  it("keeps only the latest reply from each node", () => {
    const { client, call, named, others, digest } = start()
    for (let value = 0; value < 200; value++) {
      client.tentative(named, value)
      digest(others[0]!, value + 1, { tentative: { index: 1, round: 0 } })
    }
    // These digests match a tentative reply that the designated node has since replaced.
    for (const other of others) digest(other, 5)
    expect(call.result).toBeUndefined()
    client.reply(named, 5)
    expect(call.result).toEqual({ ok: true, value: 5 })
  })
})

describe("a call designates no node and drops digests", () => {
  it.each<[string, Partial<CallSpec<number, unknown>>, TestClientOptions?]>([
    ["one reply is sufficient", { policy: matching((value: number) => value) }, { model: "crash" }],
    ["the policy inspects every reply", { policy: quorum() }],
    ["an onReply callback inspects every reply", { onReply: () => {} }]
  ])("when %s", (_, spec, options) => {
    const { client, asked, digest } = start(spec as Partial<CallSpec<number, number>>, options)
    expect(asked.map(({ message }) => message.designated)).toEqual(asked.map(() => undefined))
    digest(asked[0]!, 7)
    expect(client.core.counters.repliesDropped).toBe(1)
  })
})
