/** Tests the quotas that stop one client from exhausting a node's resources. */
import { describe, expect, it } from "vitest"
import { broadcastRequest, echo, receive } from "../../../../test/support/stepped/engineHelpers.ts"
import {
  bracha,
  jsonCodec,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { LIMITS } from "../../../base/limits.ts"
import { makeQuorumSystem } from "../../../quorum/QuorumSystem.ts"
import type { Request } from "../../../wire/messages/message.ts"
import { Engine } from "../engine.ts"
import type { Output } from "../types/output.ts"

const NOW = 100_000
/** Replies with a string of `bytes` bytes, or never replies if `bytes` is undefined. */
const big = makeProtocol("b", {
  ask: [
    "multiparty",
    ({ message, reply, wait }) =>
      message.bytes === undefined ? wait : reply({ text: "x".repeat(message.bytes) })
  ]
})
const node = (limits: Partial<typeof LIMITS> = {}) => {
  const engine = new Engine({
    self: 1,
    system: makeQuorumSystem([1, 2, 3], "crash"),
    protocols: [big],
    limits: { ...LIMITS, ...limits },
    isEffect: () => false
  })
  engine.step({ kind: "started", atMs: NOW, expiryWatermarkMs: 0 })
  const ask = (client: string, n: number, more: Partial<Request> & { bytes?: number } = {}) => {
    const { bytes, ...rest } = more
    const call = makeRequest("b", "ask", { bytes }, { session: makeSession(n, NOW + n), ...rest })
    return engine
      .step({ kind: "request", atMs: NOW, route: 1, request: call, client })
      .flatMap((output: Output) => (output.kind === "reply" ? [output.reply] : []))
  }
  const codes = (...of: Parameters<typeof ask>) => ask(...of).map(({ code }) => code ?? "answer")
  return { engine, ask, codes }
}

describe("the per-client session quota", () => {
  const limits = { sessionsPerClientMax: 3 }

  it("limits new sessions without affecting other clients or existing sessions", () => {
    const { ask, codes } = node(limits)
    for (const n of [1, 2, 3]) expect(codes("a", n, { bytes: 1 })).toEqual(["answer"])
    expect(ask("a", 4, { bytes: 1 })).toMatchObject([
      {
        code: "resource_exhausted",
        detail: "too many new sessions from this client (limit: 3 per 10000 ms)"
      }
    ])
    expect(codes("b", 5, { bytes: 1 })).toEqual(["answer"])
    expect(codes("a", 3, { bytes: 1, index: 2 })).toEqual(["answer"])
  })

  it("counts only recent sessions, so that a long-lived client can open more", () => {
    const { engine, codes } = node(limits)
    for (const n of [1, 2, 3]) codes("a", n, { bytes: 1 })
    const call = makeRequest("b", "ask", { bytes: 1 }, { session: makeSession(9, NOW) })
    const atMs = NOW + LIMITS.sessionEvictAgeMs
    const [output] = engine.step({ kind: "request", atMs, route: 1, request: call, client: "a" })
    expect(output?.kind).toBe("store")
  })
})

describe("the per-client open call quota", () => {
  const limits = { callsPerClientMax: 2, callsMax: 4 }

  it("rejects an excess call without affecting other clients", () => {
    const { ask, codes } = node(limits)
    expect(codes("a", 1)).toEqual([])
    expect(codes("a", 2)).toEqual([])
    expect(ask("a", 3)[0]).toMatchObject({
      code: "resource_exhausted",
      detail: "too many pending calls from this client (2)"
    })
    expect(codes("b", 4, { bytes: 1 })).toEqual(["answer"])
  })

  it("drops a call that is long past its deadline when a new call needs capacity", () => {
    const { codes, engine } = node(limits)
    codes("a", 1, { deadlineMs: 500 })
    codes("a", 2)
    expect(codes("a", 3)).toEqual(["resource_exhausted"])
    const tick = (afterMs: number) => engine.step({ kind: "tick", atMs: NOW + afterMs })
    tick(1_000)
    expect(codes("a", 3)).toEqual(["resource_exhausted"])
    tick(500 + LIMITS.sessionEvictAgeMs)
    expect(codes("a", 3)).toEqual([])
    expect(codes("a", 1)).toEqual(["outcome_unknown"])
    expect(codes("a", 4)).toEqual(["resource_exhausted"])
  })

  it("accepts retries of open calls while the node is at capacity", () => {
    const { codes } = node(limits)
    for (const index of [1, 2]) for (const n of [1, 2]) codes(`${n}`, n, { index })
    expect(codes("c", 3)).toEqual(["resource_exhausted"])
    expect(codes("1", 1, { index: 2 })).toEqual([])
  })

  it("stops counting calls once their session is evicted", () => {
    const { codes, engine } = node({ ...limits, sessionsMax: 1, sessionEvictAgeMs: -1_000 })
    for (const index of [1, 2]) codes("a", 1, { index })
    expect(codes("a", 1, { index: 3 })).toEqual(["resource_exhausted"])
    // The calls that are pending in the evicted session fail.
    expect(codes("a", 2)).toEqual(["session_expired", "session_expired"])
    expect(codes("a", 2, { index: 2 })).toEqual([])
    expect(engine.status.size()["instances"]).toBe(2)
  })
})

describe("the node-wide open call limit", () => {
  it("defers calls that members vote on until the node has capacity", () => {
    const limits = { windowCalls: 1, callsPerClientMax: 2, callsMax: 2 }
    const nodes = new SteppedGroup(bracha, 4, "byzantine", limits)
    const opened = () => nodes.engines.get(1)!.status.size()["instances"]
    const stuck = [8, 9].map((n) => broadcastRequest(1, { session: makeSession(n) }))
    for (const request of stuck) nodes.input(1, { kind: "request", route: 7, request, client: "a" })
    expect(opened()).toBe(2)
    for (const from of [2, 3]) receive(nodes, 1, from, echo(1))
    nodes.input(1, { kind: "tick" })
    expect(opened()).toBe(2)
    // The deferred call's vote bodies are stored only within their senders' early-vote quotas.
    const { deferred } = nodes.engines.get(1)!.state
    expect([...deferred.values()]).toEqual([{ lane: makeSession(1), index: 1 }])
    // The client acknowledges far enough to drop an open call, and its next call is above the
    // window.
    const request = broadcastRequest(20, { session: makeSession(8), ackedBelow: 9 })
    nodes.input(1, { kind: "request", route: 1, request, client: "a" })
    nodes.input(1, { kind: "tick" })
    expect(nodes.engines.get(1)!.status.size()).toMatchObject({ deferred: 0, earlyVotes: 0 })
  })
})

describe("client memory quotas", () => {
  const limits = { bodyBytesMax: 1_000, clientBytesMax: 2_000, clientsBytesMax: 6_000 }
  const body = (bytes: number) => jsonCodec.encode({ text: "x".repeat(bytes) })

  it("reject a call that exceeds its client's quota without affecting other clients", () => {
    const { ask, codes } = node(limits)
    expect(ask("a", 1, { body: body(900) })).toEqual([])
    expect(ask("a", 2, { body: body(900) })).toEqual([])
    expect(ask("a", 3, { body: body(900) })[0]).toMatchObject({
      code: "resource_exhausted",
      detail: "client memory quota exceeded: 1822 bytes of requests and replies"
    })
    expect(codes("b", 4, { body: body(900) })).toEqual([])
  })

  it("charge sessions opened by peers or by replay to the client once it calls", () => {
    const { ask, codes } = node(limits)
    for (const n of [1, 2]) ask("", n, { body: body(900) })
    for (const n of [1, 2]) ask("a", n, { body: body(900) })
    expect(codes("a", 3, { body: body(900) })).toEqual(["resource_exhausted"])
  })

  it("send but do not cache a reply that exceeds the quota, and never rerun its call", () => {
    const { ask, codes, engine } = node(limits)
    for (const index of [1, 2, 3]) codes("a", 1, { index, bytes: 900 })
    expect(engine.status.size()["clientBytes"]).toBe(2 * 911)
    for (const index of [1, 2]) expect(codes("a", 1, { index, bytes: 900 })).toEqual(["answer"])
    expect(codes("a", 1, { index: 3, bytes: 900 })).toEqual(["outcome_unknown"])
    expect(ask("a", 1, { index: 4, ackedBelow: 3, bytes: 9 })).toMatchObject([{ index: 4 }])
  })

  it("evict the replies of a client's earlier session first", () => {
    const { codes, engine } = node(limits)
    for (const index of [1, 2]) codes("a", 1, { index, bytes: 900 })
    expect(codes("a", 2, { body: body(900) })).toEqual([])
    expect(codes("a", 2, { index: 2, bytes: 900 })).toEqual(["answer"])
    expect(engine.status.size()["clientBytes"]).toBeLessThanOrEqual(2_000)
    expect(codes("a", 2, { index: 2, bytes: 900 })).toEqual(["answer"])
    expect(codes("a", 1, { bytes: 900 })).toEqual(["outcome_unknown"])
  })

  it("are released by an acknowledgment, a completed call or a session eviction", () => {
    const { codes, engine } = node({ ...limits, sessionsMax: 1, sessionEvictAgeMs: -1_000 })
    codes("a", 1, { bytes: 900 })
    codes("a", 1, { index: 2, body: body(900) })
    expect(engine.status.size()["clientBytes"]).toBe(911 + 911)
    codes("a", 1, { index: 3, ackedBelow: 3, bytes: 9 })
    expect(engine.status.size()["clientBytes"]).toBe(911 + 20)
    codes("b", 2, { bytes: 9 })
    expect(engine.status.size()["clientBytes"]).toBe(20)
  })

  it("evict the oldest replies at the node-wide limit and never rerun their calls", () => {
    const { ask, codes, engine } = node(limits)
    for (let n = 1; n <= 8; n++) expect(codes(`c${n}`, n, { bytes: 900 })).toEqual(["answer"])
    expect(engine.status.size()["clientBytes"]).toBeLessThanOrEqual(6_000)
    expect(ask("c1", 1, { bytes: 900 })).toMatchObject([
      {
        code: "outcome_unknown",
        detail: "the call took effect on this node, but its reply was dropped to free memory"
      }
    ])
    expect(codes("c8", 8, { bytes: 900 })).toEqual(["answer"])
  })

  it("keep open calls and reject a new call at the node-wide limit", () => {
    const { ask } = node(limits)
    for (let n = 1; n <= 6; n++) ask(`c${n}`, n, { body: body(900) })
    expect(ask("c7", 7, { body: body(900) })).toMatchObject([
      {
        code: "resource_exhausted",
        detail: "node memory quota exceeded: 5466 bytes of requests and replies"
      }
    ])
  })
})
