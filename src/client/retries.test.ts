import { describe, expect, it } from "vitest"
import {
  bytes,
  EMPTY_SIZE,
  formatResult,
  getRecipients,
  TestClient,
  unwrapResult
} from "../../test/support/harnesses/callTable.ts"
import { recordMarks } from "../base/coverageMark.ts"
import { all, first, majority } from "../quorum/Policy.ts"
import type { CallKind } from "../wire/messages/message.ts"

describe("attempts", () => {
  it("wait for nodes that start later than the client", () => {
    const client = new TestClient()
    const call = client.call()
    client.pass(2_000)
    expect(client.take()).toEqual([])
    client.up(1, 2)
    const asked = client.asked()
    expect(getRecipients(asked)).toEqual([1, 2])
    for (const attempt of asked) client.reply(attempt, 5)
    expect(unwrapResult(call)).toEqual([
      { from: 1, message: 5 },
      { from: 2, message: 5 }
    ])
  })

  it("are sent to each target once its link is up", () => {
    const client = new TestClient({ nodes: 4 }).up(1, 2, 4)
    client.call({ targets: [4, 1, 3] })
    expect(getRecipients(client.asked())).toEqual([1, 4])
    client.up(3)
    expect(getRecipients(client.asked())).toEqual([3])
  })

  it.each<CallKind>(["rpc", "quorum", "multiparty"])(
    "of %s calls are resent with the same ID and body after a link breaks",
    (call) => {
      const client = new TestClient().up(1, 2, 3)
      client.call({ call, policy: all() })
      const [one, two, three] = client.asked()
      client.reply(one!, 5)
      client.down(1)
      client.down(2)
      client.pass(700)
      expect(client.take()).toEqual([])
      client.up(1, 2)
      const [again, ...more] = client.asked()
      expect(more).toEqual([])
      expect(again).toEqual({ to: 2, message: { ...two!.message, deadlineMs: 4_300 } })
      expect(three!.message.body).toBe(again!.message.body)
    }
  )

  it("are not resent while the link stays up", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = client.call({ call: "multiparty" })
    expect(client.asked()).toHaveLength(3)
    client.pass(4_999)
    expect(client.take()).toEqual([])
    expect(call.result).toBeUndefined()
  })

  it("that a link did not accept are sent when it reconnects", () => {
    const client = new TestClient().up(1, 2, 3)
    client.links.delete(2)
    client.call()
    expect(getRecipients(client.asked())).toEqual([1, 3])
    client.down(2)
    client.up(2)
    expect(getRecipients(client.asked())).toEqual([2])
  })

  it("are resent when a new link replaces the old link", () => {
    const client = new TestClient().up(1, 2, 3)
    client.call()
    client.asked()
    client.up(2)
    expect(getRecipients(client.asked())).toEqual([2])
  })

  it("carry the time remaining until the deadline", () => {
    const client = new TestClient().up(1)
    client.call({ timeoutMs: 1_000.5 })
    expect(client.asked()[0]!.message.deadlineMs).toBe(1_001)
    client.pass(1_000)
    client.up(2)
    expect(client.asked()[0]!.message.deadlineMs).toBe(1)
  })

  it("can have a different body for each node", () => {
    const client = new TestClient().up(1, 2, 3)
    client.call({ body: (node) => bytes(node * 10) })
    expect(client.asked().map(({ message }) => message.body[0])).toEqual([10, 20, 30])
    client.down(3)
    client.up(3)
    expect(client.asked().map(({ message }) => message.body[0])).toEqual([30])
  })
})

describe("rejected attempts", () => {
  it("are retried on the same node with capped exponential backoff and jitter", () => {
    for (const [random, delays] of [
      [() => 0, [100, 100, 100, 100, 100, 100]],
      [(below: number) => below - 1, [200, 400, 800, 1_500, 1_500, 1_500]]
    ] as const) {
      const client = new TestClient({ random }).up(1, 2, 3)
      client.call({ timeoutMs: 60_000 })
      const names = client.asked()
      let attempt = names[1]!
      for (const delay of delays) {
        client.fail(attempt, "resource_exhausted")
        client.pass(delay - 1)
        expect(client.take()).toEqual([])
        client.pass(1)
        attempt = client.asked()[0]!
        expect(attempt).toMatchObject({
          to: 2,
          message: { index: 1, session: names[1]!.message.session }
        })
      }
    }
  })

  it.each(["resource_exhausted", "too_early", "redirect", "window_full", "not_ready"] as const)(
    "are retried after %s",
    (code) => {
      const client = new TestClient().up(1, 2, 3)
      const call = client.call({ policy: all() })
      const asked = client.asked()
      client.fail(asked[0]!, code)
      client.pass(100)
      expect(getRecipients(client.asked())).toEqual([1])
      for (const attempt of asked) client.reply(attempt, 1)
      expect(call.result?.ok).toBe(true)
    }
  )

  it("are retried only until the deadline", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = client.call({ timeoutMs: 350 })
    for (let i = 0; i < 10; i++) {
      for (const attempt of client.asked())
        client.fail(attempt, "resource_exhausted", { detail: "inbox full" })
      client.pass(50)
    }
    expect(formatResult(call.result)).toBe(
      "deadline_exceeded 0/2; " +
        [1, 2, 3]
          .map(
            (node) =>
              `${node} pending (resource_exhausted: rejected 4 times, last error: inbox full; ` +
              "waiting to retry)"
          )
          .join("; ")
    )
  })

  it("report the target of the last redirect in the call's error", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = client.call({ timeoutMs: 10, targets: [2], policy: first() })
    for (const attempt of client.asked()) client.fail(attempt, "redirect", { node: 1 })
    client.pass(10)
    expect(formatResult(call.result)).toBe(
      "deadline_exceeded 0/1; 2 pending (redirect: rejected once, " +
        "last error: redirected to node 1; " +
        "waiting to retry)"
    )
  })

  it("wait for the link if it is down when the backoff ends", () => {
    const client = new TestClient().up(1, 2, 3)
    client.call()
    client.fail(client.asked()[0]!, "not_ready")
    client.down(1)
    client.pass(1_000)
    expect(client.take()).toEqual([])
    client.up(1)
    expect(getRecipients(client.asked())).toEqual([1])
  })

  it("keep their backoff when the link reconnects", () => {
    const client = new TestClient().up(1, 2, 3)
    client.call()
    client.fail(client.asked()[0]!, "resource_exhausted")
    client.down(1)
    client.up(1)
    expect(client.take()).toEqual([])
    client.pass(100)
    expect(getRecipients(client.asked())).toEqual([1])
  })

  it("are retried immediately on the node that a redirect names", () => {
    const client = new TestClient().up(1, 2, 3)
    client.call({ call: "multiparty" })
    const [one, two] = client.asked()
    client.fail(two!, "resource_exhausted")
    const marks = recordMarks(() => client.fail(one!, "redirect", { node: 2 }))
    expect(marks.get("redirected to a node in backoff")).toBe(1)
    expect(getRecipients(client.asked())).toEqual([2])
    client.pass(100)
    expect(getRecipients(client.asked())).toEqual([1])
  })

  it("are not redirected to a node that has the request, has replied or is not a target", () => {
    const client = new TestClient({ nodes: 4 }).up(1, 2, 3, 4)
    client.call({ targets: [1, 2, 3], policy: all() })
    const [one, two, three] = client.asked()
    client.reply(three!, 1)
    for (const node of [1, 2, 3, 4, 5]) client.fail(one!, "redirect", { node })
    client.fail(two!, "redirect")
    expect(client.take()).toEqual([])
  })

  it("still back off when two nodes redirect to each other", () => {
    const client = new TestClient().up(1, 2)
    client.call({ timeoutMs: 60_000 })
    let attempts = 0
    for (let ms = 0; ms < 1_000; ms++) {
      for (let asked = client.asked(); asked.length > 0; asked = client.asked()) {
        attempts += asked.length
        for (const attempt of asked) client.fail(attempt, "redirect", { node: 3 - attempt.to })
      }
      client.pass(1)
    }
    expect(attempts).toBeLessThan(50)
  })
})

describe("request bodies", () => {
  it.each([[[1]], [[2]], [[1, 2]], [[1, 3]]])("can be omitted to skip nodes %j", (without) => {
    const client = new TestClient().up(1, 2, 3)
    const called = [1, 2, 3].filter((node) => !without.includes(node))
    const body = (node: number) => (without.includes(node) ? undefined : bytes(1))
    const call = client.call({ body, policy: all() })
    const asked = client.asked()
    expect(getRecipients(asked)).toEqual(called)
    for (const attempt of asked) client.reply(attempt, 1)
    expect(unwrapResult(call)).toEqual(called.map((from) => ({ from, message: 1 })))
    const failing = client.call({ body, policy: majority() })
    for (const attempt of client.asked()) client.fail(attempt, "invalid_argument")
    const outcomes = failing.result?.ok === false ? failing.result.outcomes : []
    expect(outcomes.map(({ node }) => node)).toEqual(called)
  })

  it("fail the call if they are omitted for every node", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = client.call({ body: () => undefined, policy: first() })
    expect(formatResult(call.result)).toBe("unavailable 0/1; ")
  })

  it("are not sent if they exceed bodyBytesMax", () => {
    const client = new TestClient({ limits: { bodyBytesMax: 4 } }).up(1, 2, 3)
    const body = (node: number) => new Uint8Array(node === 1 ? 5 : 4)
    expect(formatResult(client.call({ body, policy: all() }).result)).toBe(
      "too_large 0/3; 1 failed (too_large: request is too large: 5 bytes (limit: 4)); " +
        "2 pending (not sent: queued behind earlier calls); " +
        "3 pending (not sent: queued behind earlier calls)"
    )
    expect(client.take()).toEqual([])
    client.call({ body })
    expect(getRecipients(client.asked())).toEqual([2, 3])
  })
})

describe("one-way calls", () => {
  it("complete once every target's link has accepted them", () => {
    const client = new TestClient().up(1, 2)
    const call = client.call({ call: "multicast" })
    expect(client.take().map(({ to, message }) => [to, message.kind])).toEqual([
      [1, "oneWay"],
      [2, "oneWay"]
    ])
    expect(call.result).toBeUndefined()
    client.up(3)
    expect(getRecipients(client.take())).toEqual([3])
    expect(call.result).toEqual({ ok: true, value: undefined })
    expect(client.core.size()).toEqual(EMPTY_SIZE)
  })

  it("are not resent over a new link", () => {
    const client = new TestClient().up(1, 2)
    const call = client.call({ call: "multicast", targets: [1, 3] })
    expect(getRecipients(client.take())).toEqual([1])
    client.down(1)
    client.up(1)
    expect(client.take()).toEqual([])
    expect(call.result).toBeUndefined()
  })

  it("fail at their deadline and report each node's outcome", () => {
    const client = new TestClient().up(1)
    client.down(2, "connection refused")
    const call = client.call({ call: "multicast", timeoutMs: 50 })
    client.pass(50)
    expect(formatResult(call.result)).toBe(
      "deadline_exceeded 1/3; 1 replied; 2 pending (unreachable: connection refused); " +
        "3 pending (unreachable: not connected yet)"
    )
  })

  it("are sent only to nodes that have a body, and succeed if no node has one", () => {
    const client = new TestClient().up(1, 2, 3)
    const some = client.call({
      call: "multicast",
      body: (node) => (node === 2 ? bytes(1) : undefined)
    })
    expect(getRecipients(client.take())).toEqual([2])
    const none = client.call({ call: "multicast", body: () => undefined })
    expect([some.result?.ok, none.result?.ok]).toEqual([true, true])
  })

  it("are not sent at all if any body is too large", () => {
    const client = new TestClient({ limits: { bodyBytesMax: 4 } }).up(1, 2, 3)
    const body = (node: number) => new Uint8Array(node === 1 ? 5 : 4)
    const call = client.call({ call: "multicast", body })
    expect(call.result).toMatchObject({ ok: false, code: "too_large", needed: 3, received: 0 })
    expect(client.take()).toEqual([])
  })
})
