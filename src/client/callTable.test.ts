import { describe, expect, it, vi } from "vitest"
import {
  bytes,
  EMPTY_SIZE,
  formatResult,
  getRecipients,
  TestClient,
  unwrapResult
} from "../../test/support/harnesses/callTable.ts"
import { all, first, matching, type Policy } from "../quorum/Policy.ts"

const idle = (client: TestClient) => ({ ...client.core.size(), sessions: 0 })

describe("replies", () => {
  it("reach the policy at most once per node", () => {
    const client = new TestClient().up(1, 2, 3)
    const seen: Array<number> = []
    const call = client.call({ onReply: (from) => seen.push(from) })
    const [one, two] = client.asked()
    client.reply(one!, 1)
    client.reply(one!, 2)
    client.fail(one!, "internal")
    client.fail(one!, "resource_exhausted")
    expect(call.result).toBeUndefined()
    expect(client.core.counters.repliesDropped).toBe(3)
    client.reply(two!, 3)
    expect(seen).toEqual([1, 2])
    expect(unwrapResult(call)).toEqual([
      { from: 1, message: 1 },
      { from: 2, message: 3 }
    ])
  })

  it("are dropped and counted if they match no pending attempt", () => {
    const client = new TestClient({ nodes: 4 }).up(1, 2, 3, 4)
    const call = client.call({ targets: [1, 2, 3] })
    const [one, two, three] = client.asked()
    const { message } = one!
    client.reply({ to: 1, message: { ...message, index: 2 } }, 1)
    client.reply({ to: 1, message: { ...message, index: 0 } }, 1)
    client.reply({ to: 1, message: { ...message, session: "x".repeat(22) } }, 1)
    client.reply({ to: 4, message }, 1) // Node 4 is not a target.
    client.reply({ to: 9, message }, 1) // Node 9 is not a member.
    client.reply({ to: 2, message }, 1) // The call ID belongs to node 1's attempt.
    expect(client.core.counters.repliesDropped).toBe(6)
    client.reply(two!, 1)
    client.reply(three!, 1)
    client.reply(one!, 1) // The call has already completed.
    expect(client.core.counters.repliesDropped).toBe(7)
    expect(call.ends).toBe(1)
  })

  it("count as a failure of their node if they cannot be decoded", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = client.call()
    const [one, two, three] = client.asked()
    client.core.onReply(1, { ...one!.message, kind: "reply", body: new Uint8Array(3) })
    client.reply(two!, 1)
    client.reply(three!, 1)
    expect(call.result?.ok).toBe(true)
    expect(client.core.counters.malformed).toBe(1)
    const alone = client.call({ policy: all() })
    client.core.onReply(1, {
      ...client.asked()[0]!.message,
      kind: "reply",
      body: bytes(1).slice(1)
    })
    expect(formatResult(alone.result)).toBe(
      "malformed 0/3; 1 failed (malformed: a reply has 1 byte, not 0); " +
        "2 pending (awaiting reply); 3 pending (awaiting reply)"
    )
  })

  it("count even if they arrive during retry backoff or after the link closes", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = client.call()
    const [one, two] = client.asked()
    client.fail(one!, "resource_exhausted")
    client.reply(one!, 1)
    client.down(2)
    client.reply(two!, 1)
    expect(call.result?.ok).toBe(true)
    expect(idle(client)).toEqual(EMPTY_SIZE)
  })

  const thrown = () => {
    throw new Error("mine")
  }
  const count = { add: () => undefined, canSucceed: () => true, needed: 1, received: () => 0 }
  it.each<[string, Policy<number, unknown>]>([
    ["starts", { start: thrown }],
    ["counts", { start: () => ({ ...count, add: thrown }) }],
    ["receives a reply", { start: () => ({ ...count, received: thrown }) }],
    ["checks whether it can succeed", { start: () => ({ ...count, canSucceed: thrown }) }]
  ])("fail only their own call if its policy throws when it %s", (_, policy) => {
    const client = new TestClient().up(1, 2, 3)
    const other = client.call()
    const asked = client.asked()
    const call = client.call({ policy })
    for (const { to, message } of client.take()) {
      if (message.kind === "request") client.reply({ to, message }, 1)
    }
    expect(call.result).toMatchObject({ ok: false, code: "internal" })
    expect(formatResult(call.result)).toContain("mine")
    for (const attempt of asked) client.reply(attempt, 1)
    expect(other.result?.ok).toBe(true)
    expect(call.ends + other.ends).toBe(2)
    expect(idle(client)).toEqual(EMPTY_SIZE)
  })

  it.each([
    ["body", { body: thrown }],
    ["each", { onReply: thrown }],
    ["failed", { onNodeFailure: thrown }]
  ])("fail their call if its %s callback throws", (what, spec) => {
    const client = new TestClient().up(1, 2, 3)
    const call = client.call(spec)
    for (const { to, message } of client.take()) {
      if (message.kind !== "request") continue
      if (what === "failed") client.fail({ to, message }, "aborted")
      else client.reply({ to, message }, 1)
    }
    expect(call.result).toMatchObject({ ok: false, code: "internal" })
    expect(call.ends).toBe(1)
    expect(idle(client)).toEqual(EMPTY_SIZE)
  })
})

describe("a call", () => {
  it("is reported to the observer as ended if encoding its request throws", () => {
    const watch = { started: vi.fn(() => 7), ended: vi.fn() }
    const client = new TestClient({ watch }).up(1, 2, 3)
    client.call({
      body: () => {
        throw new Error("invalid request")
      }
    })
    expect(watch.started).toHaveBeenCalledExactlyOnceWith(1, expect.anything())
    expect(watch.ended).toHaveBeenCalledExactlyOnceWith(1, expect.anything(), 7, "internal")
  })

  it("P9: fails with each node's outcome as soon as its policy cannot be satisfied", () => {
    const client = new TestClient({ nodes: 5 }).up(1, 2, 3, 4)
    client.down(5, "connection refused")
    const call = client.call()
    const [one, two, three, four] = client.asked()
    client.reply(one!, 1)
    client.fail(two!, "invalid_argument", { detail: "too odd" })
    client.fail(three!, "internal")
    expect(call.result).toBeUndefined()
    client.core.onReply(4, {
      ...four!.message,
      kind: "reply",
      code: "invalid_argument",
      body: bytes(1)
    })
    expect(formatResult(call.result)).toBe(
      "unavailable 1/3; 1 replied; 2 failed (invalid_argument: too odd); 3 failed (internal); " +
        "4 failed (invalid_argument); 5 pending (unreachable: connection refused)"
    )
    expect(idle(client)).toEqual(EMPTY_SIZE)
  })

  it("fails if its policy requires agreement and the replies differ", () => {
    const client = new TestClient().up(1, 2)
    const two = { quorum: ({ quorum }: { quorum: TestClient["system"]["quorum"] }) => quorum }
    const call = client.call({ call: "multiparty", policy: matching((n: number) => n, two) })
    const asked = client.asked()
    client.reply(asked[0]!, 1)
    client.reply(asked[1]!, 2)
    expect(call.result).toBeUndefined()
    client.up(3)
    client.reply(client.asked()[0]!, 3)
    expect(formatResult(call.result)).toBe("unavailable 1/2; 1 replied; 2 disagreed; 3 disagreed")
  })

  it("fails with its nodes' error code if they all return the same code", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = client.call({ call: "rpc", targets: [2], policy: first() })
    client.fail(client.asked()[0]!, "handler_failed", { detail: "no key" })
    expect(formatResult(call.result)).toBe(
      "handler_failed (no key) 0/1; 2 failed (handler_failed: no key)"
    )
  })

  it("fails without sending anything if it has too few targets", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = client.call({ targets: [] })
    expect(formatResult(call.result)).toBe("unavailable 0/1; ")
    expect(client.take()).toEqual([])
  })

  it("is canceled on the nodes that have not replied when it fails", () => {
    const client = new TestClient().up(1, 2, 3)
    client.call({ policy: all() })
    const [one] = client.asked()
    client.fail(one!, "invalid_argument")
    expect(getRecipients(client.cancels())).toEqual([2, 3])
  })

  it("fails at its deadline and reports each node's outcome", () => {
    const client = new TestClient({ nodes: 4 }).up(1, 2)
    client.down(3, "connection refused")
    const call = client.call({ timeoutMs: 400, policy: all() })
    const [one, two] = client.asked()
    client.reply(one!, 1)
    client.fail(two!, "resource_exhausted")
    client.pass(100)
    client.pass(299)
    expect(call.result).toBeUndefined()
    client.pass(1)
    expect(formatResult(call.result)).toBe(
      "deadline_exceeded (no quorum: nodes 3 and 4 are unreachable) 1/4; 1 replied; " +
        "2 pending (resource_exhausted: rejected once; awaiting reply); " +
        "3 pending (unreachable: connection refused); 4 pending (unreachable: not connected yet)"
    )
    expect(idle(client)).toEqual(EMPTY_SIZE)
  })

  it.each([
    ["quorum", [1, 2], "no quorum: nodes 3, 4 and 5 are unreachable", undefined],
    ["quorum", [1, 2, 3], undefined, undefined],
    ["quorum", [1, 2, 3, 4], "no quorum: node 5 is unreachable", all()],
    ["multiparty", [1, 2], "no quorum: nodes 3, 4 and 5 are unreachable", first()],
    ["multiparty", [1, 2, 3], undefined, first()]
  ] as const)(
    "reports a missing quorum only if unreachable nodes caused the timeout: %s call, links to %j",
    (kind, reachable, detail, policy) => {
      const client = new TestClient({ nodes: 5 }).up(...reachable)
      const call = client.call({ call: kind, timeoutMs: 10, ...(policy && { policy }) })
      client.pass(10)
      expect(call.result).toMatchObject({ ok: false, code: "deadline_exceeded" })
      expect(call.result?.ok === false && call.result.detail).toBe(detail)
    }
  )

  it.each([0, -1, Number.NaN, 3_600_001, Number.POSITIVE_INFINITY])(
    "is rejected if its timeout is %d ms",
    (timeoutMs) => {
      const client = new TestClient().up(1, 2, 3)
      const call = client.call({ timeoutMs })
      expect(formatResult(call.result)).toContain(
        `invalid_argument (invalid timeout ${timeoutMs} ms: expected more than 0 and at most`
      )
      expect(client.core.size()).toEqual(EMPTY_SIZE)
    }
  )

  it("is rejected immediately if callsOpenMax calls are pending", () => {
    const client = new TestClient({ limits: { callsOpenMax: 2 } })
    const open = [client.call(), client.call()]
    const refused = client.call()
    expect(formatResult(refused.result)).toBe(
      "resource_exhausted (too many pending calls (limit: 2); reduce the concurrency) 0/3; " +
        "1 pending (not sent); 2 pending (not sent); " +
        "3 pending (not sent)"
    )
    expect(refused.ends).toBe(1)
    client.core.cancel(open[0]!.id)
    expect(client.call().result).toBeUndefined()
    expect(client.core.counters.resourceExhausted).toBe(1)
  })

  it("cancels its in-flight attempts and drops later replies when it is canceled", () => {
    const client = new TestClient({ nodes: 4 }).up(1, 2, 3)
    const call = client.call({ policy: all() })
    const [one, two, three] = client.asked()
    client.reply(one!, 1)
    client.fail(two!, "resource_exhausted")
    client.core.cancel(call.id)
    expect(client.cancels()).toEqual([
      { to: 3, message: { kind: "cancel", session: three!.message.session, index: 1 } }
    ])
    client.core.cancel(call.id)
    client.reply(three!, 1)
    client.pass(10_000)
    client.up(4)
    expect(client.take()).toEqual([])
    expect(call.ends).toBe(0)
    expect(idle(client)).toEqual(EMPTY_SIZE)
  })

  it("can be canceled from its own onReply callback", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = client.call({ onReply: () => client.core.cancel(call.id) })
    const asked = client.asked()
    client.reply(asked[0]!, 1)
    expect(getRecipients(client.cancels())).toEqual([2, 3])
    expect(call.ends).toBe(0)
    expect(idle(client)).toEqual(EMPTY_SIZE)
  })

  it("fails as canceled when the client closes, as do all later calls", () => {
    const client = new TestClient().up(1, 2)
    const calls = [
      client.call(),
      client.call({ call: "multiparty", targets: [3] }),
      client.call({ call: "rpc", targets: [3] }),
      client.call({ call: "unicast", targets: [3] })
    ]
    const asked = client.asked()
    client.core.close()
    expect(getRecipients(client.cancels())).toEqual([1, 2])
    for (const call of calls) {
      expect(call.ends).toBe(1)
      expect(call.result).toMatchObject({ ok: false, code: "canceled" })
    }
    expect(client.core.size()).toEqual(EMPTY_SIZE)
    client.up(3)
    for (const attempt of asked) client.reply(attempt, 1)
    client.pass(10_000)
    expect(formatResult(client.call().result)).toContain("canceled (client is closed)")
    expect(client.take()).toEqual([])
    expect(client.core.size()).toEqual(EMPTY_SIZE)
  })
})
