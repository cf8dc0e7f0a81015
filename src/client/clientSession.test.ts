/** Tests client sessions: how they assign call indexes, and when they open and end. */

import { describe, expect, it } from "vitest"
import {
  bytes,
  callGroup,
  callNode,
  EMPTY_SIZE,
  formatResult,
  getIndexes,
  getRecipients,
  getSessionStartMs,
  type SentRequest,
  START_MS,
  TestClient,
  unwrapResult
} from "../../test/support/harnesses/callTable.ts"
import { recordMarks } from "../base/coverageMark.ts"
import { LIMITS } from "../base/limits.ts"
import { all, first } from "../quorum/Policy.ts"
import { CALL_INDEX_MAX } from "../wire/messages/laneKey.ts"
import { CALL_TIMEOUT_MS_MAX, type CallKind } from "../wire/messages/message.ts"
import { type ClientSession, IDLE_MS_MAX, SessionPool } from "./clientSession.ts"

const AHEAD = LIMITS.sessionAheadMsMax
/** How far ahead of the clock a session opens while nodes without a WAL are starting. */
const LATE = AHEAD - LIMITS.retryMsMin
const countSessions = (asked: ReadonlyArray<SentRequest>) =>
  new Set(asked.map(({ message }) => message.session)).size

describe("call indexes", () => {
  it.each<CallKind>(["multiparty", "quorum", "rpc"])(
    "count up from 1 for %s calls, and each request acknowledges completed calls",
    (call) => {
      const client = new TestClient().up(1, 2, 3)
      const start = () => {
        const caller = client.call({ call, targets: [2], policy: first() })
        return { caller, attempt: client.asked()[0]! }
      }
      const calls = [start(), start(), start()]
      expect(getIndexes(calls.map(({ attempt }) => attempt))).toEqual([1, 2, 3])
      client.reply(calls[1]!.attempt, 1)
      expect(start().attempt.message).toMatchObject({ index: 4, ackedBelow: 1 })
      client.core.cancel(calls[0]!.caller.id)
      client.take()
      expect(start().attempt.message).toMatchObject({ index: 5, ackedBelow: 3 })
      client.fail(calls[2]!.attempt, "invalid_argument")
      expect(start().attempt.message).toMatchObject({ index: 6, ackedBelow: 4 })
    }
  )

  it("continue in a new session after CALL_INDEX_MAX", () => {
    const byKey = new Map<string, ClientSession<string>>()
    let keys = 0
    const pool = new SessionPool<string>({
      limits: LIMITS,
      nowMs: () => START_MS,
      key: () => `session ${++keys}`,
      byKey,
      opensMs: () => START_MS
    })
    const session = pool.pick("")!
    session.next = session.ackedBelow = CALL_INDEX_MAX - 1
    expect([session.add("a"), session.add("b")]).toEqual([CALL_INDEX_MAX - 1, CALL_INDEX_MAX])
    expect(session.hasCapacity).toBe(false)
    const next = pool.pick("")!
    expect([next.key, next.add("c")]).toEqual(["session 2", 1])
    // The exhausted session still receives replies, and is removed when its last call completes.
    expect([...byKey.keys()]).toEqual(["session 1", "session 2"])
    for (const index of [CALL_INDEX_MAX, CALL_INDEX_MAX - 1]) pool.settle(session, index)
    expect([...byKey.keys()]).toEqual(["session 2"])
    expect(pool.pick("")).toBe(next)
  })

  it("that were acknowledged since the first attempt are acknowledged in a retry", () => {
    const client = new TestClient().up(1, 2, 3)
    const [one] = [callNode(client, 1), callNode(client, 1)]
    const [, two] = client.asked()
    client.core.cancel(one!.id)
    client.take()
    client.fail(two!, "window_full")
    client.pass(100)
    expect(client.asked()[0]!.message).toMatchObject({ index: 2, ackedBelow: 2 })
  })

  it("are shared by all nodes for a multiparty call but are per node for other calls", () => {
    const client = new TestClient().up(1, 2, 3)
    callNode(client, 2)
    client.take()
    callGroup(client)
    const shared = client.asked()
    expect(countSessions(shared)).toBe(1)
    expect(getIndexes(shared)).toEqual([1, 1, 1])
    expect(shared[0]!.message).toBe(shared[2]!.message)
    client.call()
    const own = client.asked()
    expect(countSessions([...shared, ...own])).toBe(4)
    expect(getIndexes(own)).toEqual([1, 2, 1])
  })
})

describe("opening a session", () => {
  it("waits for hellos from a quorum for multiparty calls", () => {
    const client = new TestClient({ nodes: 4, model: "byzantine" }).up(1, 2)
    const call = callGroup(client)
    client.up(2)
    expect(client.take()).toEqual([])
    expect(formatResult(call.result)).toBe("open")
    client.up(4)
    expect(getRecipients(client.asked())).toEqual([1, 2, 4])
    client.up(3)
    expect(getRecipients(client.asked())).toEqual([3])
  })

  it("waits only for the target node's hello for other calls", () => {
    const client = new TestClient().up(2)
    const call = callNode(client, 2)
    client.call({ call: "quorum" })
    const asked = client.asked()
    expect(getRecipients(asked)).toEqual([2, 2])
    client.reply(asked[0]!, 1)
    expect(call.result?.ok).toBe(true)
  })

  it("times out a multiparty call and names the nodes whose hellos are missing", () => {
    const client = new TestClient().up(1)
    const call = client.call({ call: "multiparty", timeoutMs: 10 })
    client.pass(10)
    expect(formatResult(call.result)).toBe(
      "deadline_exceeded (no quorum: nodes 2 and 3 are unreachable) 0/2; " +
        "1 pending (waiting for a quorum: 1 more node must connect); " +
        "2 pending (unreachable: not connected yet); 3 pending (unreachable: not connected yet)"
    )
  })

  it("uses the latest acceptable time if a watermark shows that a node has no WAL", () => {
    const opened = (watermarks: ReadonlyArray<number>) => {
      const client = new TestClient()
      watermarks.forEach((ms, i) => client.hello(i + 1, ms))
      callGroup(client)
      return getSessionStartMs(client.asked()[0]!) - START_MS
    }
    expect(opened([0, 0, 0])).toBe(0)
    expect(opened([START_MS - 1, 0, 0])).toBe(0)
    expect(opened([START_MS, 0, 0])).toBe(LATE)
    expect(opened([START_MS + 70, START_MS + 500, 0])).toBe(LATE)
    expect(opened([START_MS + 70, START_MS + AHEAD + 5, 0])).toBe(AHEAD + 6)
    // A faulty node reports a watermark that no acceptable session could exceed.
    expect(opened([START_MS + 70, START_MS + 2 * AHEAD, 0])).toBe(LATE)
    expect(opened([START_MS + 2 * AHEAD, 0, 0])).toBe(0)
    expect(opened([2 ** 48 - 2, 2 ** 48 - 1, 2 ** 50])).toBe(0)
  })

  it("waits for new hellos from a quorum if all nodes restart without a WAL", () => {
    const client = new TestClient({ nodes: 4, model: "byzantine" }).up(1, 2, 3, 4)
    const before = callGroup(client)
    client.reply(client.asked()[0]!, 1)
    expect(unwrapResult(before)).toBe(1)
    for (const node of [1, 2, 3, 4]) client.down(node)
    const call = callGroup(client)
    // Each node accepts only sessions that open after its own start.
    const started = (node: number) => client.hello(node, client.nowMs + AHEAD)
    for (const node of [1, 2, 3]) {
      expect(client.take()).toEqual([])
      client.pass(LIMITS.retryMsMin)
      started(node)
    }
    const asked = client.asked()
    expect(getRecipients(asked)).toEqual([1, 2, 3])
    expect(getSessionStartMs(asked[0]!)).toBeGreaterThan(client.nowMs + AHEAD)
    client.reply(asked[2]!, 2)
    expect(unwrapResult(call)).toBe(2)
  })

  it("uses cluster time, even if the client's clock and one node's clock are wrong", () => {
    const YEAR = 365 * 86_400_000
    for (const wrong of [-20 * YEAR, -300_000, 300_000, 20 * YEAR]) {
      const client = new TestClient({ nodes: 4, model: "byzantine" })
      for (const node of [1, 2, 3]) client.hello(node, 0, START_MS + wrong)
      client.hello(4, 0, START_MS + 50 * YEAR)
      callGroup(client)
      callNode(client, 1)
      expect(client.asked().map(getSessionStartMs)).toEqual(new Array(5).fill(START_MS + wrong))
    }
  })

  it("uses a time above the target's expiry watermark for a call to one node", () => {
    const client = new TestClient()
    client.hello(1, START_MS + 5_000)
    client.hello(2, START_MS + 70)
    callNode(client, 2)
    expect(getSessionStartMs(client.asked()[0]!)).toBe(START_MS + 71)
    client.hello(3, START_MS + AHEAD + 50)
    callNode(client, 3)
    expect(getSessionStartMs(client.asked()[0]!)).toBe(START_MS + AHEAD + 51)
  })

  it("assigns indexes to the waiting calls in the order in which they started", () => {
    const client = new TestClient()
    const targets = [[1], [1, 2, 3], [3], [2]]
    for (const [i, to] of targets.entries()) {
      client.call({ call: "multiparty", targets: to, body: () => bytes(i) })
    }
    client.up(1, 2)
    const asked = client.asked()
    expect(asked.map(({ to, message }) => [to, message.index, message.body[0]])).toEqual([
      [1, 1, 0],
      [1, 2, 1],
      [2, 2, 1],
      [2, 3, 3]
    ])
    client.up(3)
    expect(getIndexes(client.asked())).toEqual([2, 4])
  })
})

describe("a session", () => {
  it("is replaced after session_expired, while its open calls continue", () => {
    const client = new TestClient().up(1, 2, 3)
    const before = client.call({ call: "multiparty" })
    const [one, two, three] = client.asked()
    client.fail(one!, "session_expired", { expiryWatermarkMs: START_MS + 40 })
    const after = client.call({ call: "multiparty" })
    const asked = client.asked()
    expect(asked.map(getSessionStartMs)).toEqual(new Array(3).fill(START_MS + LATE))
    expect(getIndexes(asked)).toEqual([1, 1, 1])
    client.reply(two!, 1)
    expect(client.core.size()["sessions"]).toBe(2)
    client.reply(three!, 1)
    expect(unwrapResult(before)).toHaveLength(2)
    expect(client.core.size()["sessions"]).toBe(1)
    for (const attempt of asked) client.reply(attempt, 1)
    expect(after.result?.ok).toBe(true)
  })

  it("is replaced by an acceptable session when a node without a WAL raises its watermark", () => {
    const client = new TestClient()
    for (const node of [1, 2, 3]) client.hello(node, START_MS + AHEAD - 500)
    callGroup(client)
    const [one] = client.asked()
    const expiryWatermarkMs = getSessionStartMs(one!) + 20
    client.fail(one!, "session_expired", { expiryWatermarkMs })
    callGroup(client)
    expect(client.asked().map(getSessionStartMs)).toEqual(new Array(3).fill(expiryWatermarkMs + 1))
    expect(expiryWatermarkMs + 1).toBeLessThan(START_MS + AHEAD)
  })

  it("is replaced once a further hello shows that a high watermark was plausible", () => {
    const client = new TestClient({ nodes: 4, model: "byzantine" })
    const laterMs = START_MS + 10 * AHEAD
    client.hello(1, laterMs + AHEAD, laterMs)
    for (const node of [2, 3]) client.hello(node, START_MS + AHEAD - 500)
    callGroup(client)
    client.asked()
    client.hello(4, START_MS + AHEAD - 500, laterMs)
    client.asked()
    callGroup(client)
    expect(getSessionStartMs(client.asked()[0]!)).toBeGreaterThan(laterMs + AHEAD)
  })

  it("is kept if the reported watermark is below its opening time", () => {
    const client = new TestClient().up(1, 2, 3)
    callGroup(client)
    const [one] = client.asked()
    client.fail(one!, "session_expired", { expiryWatermarkMs: START_MS - 1 })
    callGroup(client)
    expect(client.asked()[0]!.message).toMatchObject({ session: one!.message.session, index: 2 })
  })

  it("is replaced at a bounded rate if a faulty node keeps raising its watermark", () => {
    const client = new TestClient({ nodes: 4, model: "byzantine" }).up(1, 2, 3, 4)
    const marks = recordMarks(() => {
      const sessions = new Set<string>()
      for (let ms = 0; ms < 6_000; ms++) {
        callGroup(client)
        const [, , , faultyAttempt] = client.asked()
        sessions.add(faultyAttempt!.message.session)
        const expiryWatermarkMs =
          ms % 2 === 0 ? getSessionStartMs(faultyAttempt!) : client.nowMs + AHEAD + 1 + ms
        client.fail(faultyAttempt!, "session_expired", { expiryWatermarkMs: expiryWatermarkMs })
        client.reply({ ...faultyAttempt!, to: 1 }, 1)
        client.pass(1)
      }
      expect(sessions.size).toBeLessThanOrEqual(1 + 6_000 / LIMITS.retryMsMax)
    })
    expect(marks.get("watermark too far ahead")).toBeGreaterThan(0)
    expect(marks.get("watermark raised too soon")).toBeGreaterThan(0)
    expect(client.core.size()).toEqual({ ...EMPTY_SIZE, sessions: 1 })
  })

  it("is replaced if a node restarts without a WAL and reports a higher watermark", () => {
    const client = new TestClient().up(1, 2, 3)
    client.call({ call: "multiparty" })
    client.call()
    const before = client.asked()
    client.down(3)
    client.hello(3, START_MS + AHEAD)
    expect(client.asked().map(({ message }) => message.session)).toEqual([
      before[2]!.message.session,
      before[5]!.message.session
    ])
    client.call({ call: "multiparty" })
    client.call()
    const after = client.asked()
    expect(after.map((attempt) => getSessionStartMs(attempt) - START_MS)).toEqual([
      AHEAD + 1,
      AHEAD + 1,
      AHEAD + 1,
      0,
      0,
      AHEAD + 1
    ])
  })

  it("fails its multiparty calls with outcome_unknown if a correct node has expired it", () => {
    const expired = (client: TestClient, count: number) => {
      client.up(1, 2, 3, 4)
      const call = client.call({ call: "multiparty", policy: all() })
      for (const attempt of client.asked().slice(0, count)) {
        if (call.result === undefined)
          client.fail(attempt, "session_expired", { expiryWatermarkMs: START_MS })
      }
      return formatResult(call.result).split(" ")[0]
    }
    expect(expired(new TestClient({ nodes: 4 }), 1)).toBe("outcome_unknown")
    expect(expired(new TestClient({ nodes: 4, model: "byzantine" }), 1)).toBe("session_expired")
  })

  it("fails its multiparty calls as soon as no quorum can still accept it", () => {
    const endsAfter = (model: "crash" | "byzantine") => {
      const client = new TestClient({ nodes: 4, model }).up(1, 2, 3, 4)
      const call = callGroup(client)
      let after = 0
      for (const attempt of client.asked()) {
        if (call.result !== undefined) break
        client.fail(attempt, "session_expired", { expiryWatermarkMs: START_MS })
        after++
      }
      return [after, formatResult(call.result).split(" ")[0]]
    }
    // With 4 nodes, a quorum is 3 in both fault models, and any 2 nodes include a correct node.
    expect(endsAfter("crash")).toEqual([2, "outcome_unknown"])
    expect(endsAfter("byzantine")).toEqual([2, "outcome_unknown"])
  })

  it("does not fail its multiparty calls early if only one of 5 nodes has expired it", () => {
    const client = new TestClient({ nodes: 5 }).up(1, 2, 3, 4, 5)
    const [answered, late] = [callGroup(client), callGroup(client)]
    const asked = client.asked()
    client.fail(asked[0]!, "session_expired", { expiryWatermarkMs: START_MS })
    client.fail(asked[5]!, "session_expired", { expiryWatermarkMs: START_MS })
    client.reply(asked[1]!, 7)
    expect(unwrapResult(answered)).toBe(7)
    expect(late.result).toBeUndefined()
    client.pass(5_000)
    expect(formatResult(late.result).split(" ")[0]).toBe("outcome_unknown")
  })

  it("is replaced when idle, because nodes evict the oldest sessions first", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = (): string => {
      callGroup(client)
      const [attempt] = client.asked()
      client.reply(attempt!, 1)
      return attempt!.message.session
    }
    const firstSession = call()
    client.pass(IDLE_MS_MAX)
    expect(call()).toBe(firstSession)
    client.pass(IDLE_MS_MAX + 1)
    const second = call()
    expect(second).not.toBe(firstSession)
    expect(client.core.size()).toEqual({ ...EMPTY_SIZE, sessions: 1 })
    // An open call keeps its session in use.
    client.call({ call: "multiparty", timeoutMs: CALL_TIMEOUT_MS_MAX })
    client.take()
    client.pass(2 * IDLE_MS_MAX)
    expect(call()).toBe(second)
  })

  it("moves a single-node call to the next session if its only attempt found it expired", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = callNode(client, 2)
    const [attempt] = client.asked()
    const expiryWatermarkMs = START_MS + 9
    const marks = recordMarks(() =>
      client.fail(attempt!, "session_expired", { expiryWatermarkMs: expiryWatermarkMs })
    )
    expect(marks.get("renumbered")).toBe(1)
    const [renamed] = client.asked()
    expect(getSessionStartMs(renamed!)).toBe(START_MS + 10)
    client.reply(attempt!, 1)
    expect(call.result).toBeUndefined()
    client.reply(renamed!, 2)
    expect(unwrapResult(call)).toBe(2)
    expect(client.core.size()).toEqual({ ...EMPTY_SIZE, sessions: 1 })
  })

  it("moves a quorum call to the next session on every node that found it expired", () => {
    const client = new TestClient().up(1, 2, 3)
    const call = client.call({ policy: all() })
    for (const attempt of client.asked())
      client.fail(attempt, "session_expired", { expiryWatermarkMs: START_MS })
    for (const attempt of client.asked()) client.reply(attempt, 1)
    expect(formatResult(call.result)).toBe("ok")
  })

  it("never moves a call that may have run to the next session", () => {
    const client = new TestClient().up(1, 2, 3)
    const calls = [callNode(client, 1), callNode(client, 2), callNode(client, 3)]
    const [one, two, three] = client.asked()
    const expiryWatermarkMs = START_MS + 9
    client.fail(one!, "resource_exhausted")
    client.pass(100)
    client.down(2)
    client.up(2)
    expect(getRecipients(client.asked())).toEqual([1, 2])
    for (const attempt of [one!, two!, three!])
      client.fail(attempt, "session_expired", { expiryWatermarkMs: expiryWatermarkMs })
    const [again] = client.asked()
    expect(again!.to).toBe(3)
    client.fail(again!, "session_expired", { expiryWatermarkMs: getSessionStartMs(again!) })
    for (const call of calls) {
      expect(call.result).toMatchObject({ ok: false, code: "outcome_unknown" })
    }
  })
})
