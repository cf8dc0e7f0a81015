/** Tests leader routing through the call table, in virtual time. */
import { describe, expect, it } from "vitest"
import {
  getRecipients,
  type SentRequest,
  TestClient
} from "../../test/support/harnesses/callTable.ts"
import { all, first } from "../quorum/Policy.ts"
import { FOLLOWER_GAIN_MS, HEDGE_MS_MAX, HEDGE_MS_MIN, PROBE_AFTER } from "./leaderRouter.ts"

const SUBMIT = { call: "multiparty", policy: first(), decode: () => 0 } as const
const EVERYONE = [1, 2, 3]

const reply = (client: TestClient, { to, message }: SentRequest, leader: number, bytes = 1) => {
  const { session, index } = message
  client.core.onReply(to, { kind: "reply", session, index, body: new Uint8Array(bytes), leader })
}
const submit = (client: TestClient, options = {}): ReadonlyArray<SentRequest> => {
  client.call({ ...SUBMIT, ...options })
  return client.asked()
}
/** Completes a call, and returns the nodes that received it. */
const complete = (client: TestClient, leader: number, bytes = 1): ReadonlyArray<number> => {
  const asked = submit(client)
  for (const attempt of asked) reply(client, attempt, leader, bytes)
  return getRecipients(asked)
}
/** Returns a client to which node 1 has replied, followed `gapMs` later by the leader, node 2. */
const probed = (gapMs = 0, latencyMs = 0): TestClient => {
  const client = new TestClient().up(...EVERYONE)
  const [follower, leader] = submit(client)
  client.pass(latencyMs)
  reply(client, follower!, 2)
  client.pass(gapMs)
  reply(client, leader!, 2)
  return client
}

describe("leader routing", () => {
  it("calls only the leader unless a follower replies significantly earlier", () => {
    expect(complete(probed(FOLLOWER_GAIN_MS - 1), 2)).toEqual([2])
    expect(complete(probed(FOLLOWER_GAIN_MS), 2)).toEqual([1, 2])
  })

  it("adds a follower only after a prompt leader has been late for two probes in a row", () => {
    const client = probed()
    for (const recipients of [[2], [1, 2]]) {
      client.pass(PROBE_AFTER.ms)
      const [follower, leader] = submit(client)
      reply(client, follower!, 2)
      client.pass(FOLLOWER_GAIN_MS)
      reply(client, leader!, 2)
      expect(complete(client, 2)).toEqual(recipients)
    }
  })

  it("finds a distant leader while a follower completes concurrent calls", () => {
    const client = new TestClient().up(...EVERYONE)
    const calls = [submit(client), submit(client)]
    for (const [follower] of calls) reply(client, follower!, 2)
    client.pass(100)
    reply(client, calls[0]![1]!, 2)
    expect(complete(client, 2)).toEqual([1, 2])
  })

  it.each([
    [0, {}, HEDGE_MS_MIN],
    [100, {}, HEDGE_MS_MIN + 300],
    [400, {}, HEDGE_MS_MAX],
    [0, { timeoutMs: 40 }, 20],
    [0, { hedgeMs: 700 }, 700]
  ])("with a latency of %i ms and options %j, falls back after %i ms", (latencyMs, options, ms) => {
    const client = probed(0, latencyMs)
    submit(client, options)
    client.pass(ms - 1)
    expect(client.asked()).toEqual([])
    client.pass(1)
    expect(getRecipients(client.asked())).toEqual([1, 3])
  })

  it.each<[string, (client: TestClient) => void]>([
    ["falls back", (client) => client.pass(HEDGE_MS_MIN)],
    ["goes to all nodes", (client) => client.call({ ...SUBMIT, hedgeMs: 0 })]
  ])("sends the earlier calls to the followers first if a call %s", (_, happens) => {
    const client = probed()
    const indexes = [1_000, 500, HEDGE_MS_MIN].map(
      (hedgeMs) => submit(client, { hedgeMs })[0]!.message.index
    )
    happens(client)
    const received = client.asked().filter(({ to }) => to === 3)
    expect(received.map(({ message }) => message.index).slice(0, 3)).toEqual(indexes)
  })

  it("does not delay later calls while followers still name an unresponsive leader", () => {
    const client = probed()
    submit(client)
    client.pass(HEDGE_MS_MIN)
    reply(client, client.asked()[0]!, 2)
    for (let i = 0; i < 3; i++) {
      const asked = submit(client)
      expect(getRecipients(asked)).toEqual(EVERYONE)
      reply(client, asked[0]!, 2)
    }
    client.pass(HEDGE_MS_MAX)
    expect([complete(client, 3), complete(client, 3)]).toEqual([EVERYONE, [3]])
  })

  it.each<[string, (client: TestClient, attempt: SentRequest) => void]>([
    ["loses its link", (client) => client.down(2)],
    ["rejects the link", (client) => client.core.linkRejected(2, "wrong_group", "")],
    ["is not ready", (client, attempt) => client.fail(attempt, "not_ready")],
    ["has ended the epoch", (client, attempt) => client.fail(attempt, "epoch_ended")]
  ])("falls back at once if the leader %s, even with a follower on the route", (_, happens) => {
    const client = probed(FOLLOWER_GAIN_MS)
    happens(client, submit(client)[1]!)
    expect(getRecipients(client.asked())).toEqual([3])
    expect(getRecipients(submit(client))).toContain(3)
  })

  it("leaves a leader that disconnects between calls or names a successor", () => {
    const [disconnected, deposed] = [probed(), probed()]
    disconnected.down(2)
    expect(complete(disconnected, 3)).toEqual([1, 3])
    expect([1, 2, 3].map(() => complete(deposed, 3))).toEqual([[2], EVERYONE, [3]])
  })

  it.each<[string, (client: TestClient) => void]>([
    ["time", (client) => client.pass(PROBE_AFTER.ms)],
    ["bytes", (client) => complete(client, 2, PROBE_AFTER.bytes)],
    [
      "replies",
      (client) => {
        for (let i = 1; i < PROBE_AFTER.replies; i++) expect(complete(client, 2)).toEqual([2])
      }
    ]
  ])("sends one call to all nodes after the limit on %s", (_, reachLimit) => {
    const client = probed()
    reachLimit(client)
    expect([submit(client), submit(client)].map(getRecipients)).toEqual([EVERYONE, [2]])
  })

  it.each([
    ["a different method", { method: 99 }, EVERYONE],
    ["a policy that needs several replies", { policy: all() }, EVERYONE],
    ["a hedging delay of 0", { hedgeMs: 0 }, EVERYONE],
    ["a request per node", { body: (node: number) => Uint8Array.of(node) }, EVERYONE],
    ["selected targets", { targets: [2, 3] }, [2, 3]]
  ])("does not route a call with %s", (_, options, recipients) => {
    expect(getRecipients(submit(probed(), options))).toEqual(recipients)
  })

  it("ignores a leader that is not a member, and any leader of a Byzantine group", () => {
    const crash = new TestClient().up(...EVERYONE)
    expect([complete(crash, 9), complete(crash, 9)]).toEqual([EVERYONE, EVERYONE])
    const byzantine = new TestClient({ nodes: 4, model: "byzantine" }).up(1, 2, 3, 4)
    complete(byzantine, 1)
    expect(complete(byzantine, 1)).toEqual([1, 2, 3, 4])
  })

  it("does not report a call as safe to retry if only the leader received it", () => {
    const client = probed()
    const call = client.call(SUBMIT)
    for (const node of [1, 3, 2]) client.core.linkRejected(node, "epoch_gone", "")
    expect(call.result).toMatchObject({ ok: false, code: "outcome_unknown" })
  })
})
