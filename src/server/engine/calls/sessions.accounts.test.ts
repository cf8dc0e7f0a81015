/** Tests the limits that stop one client from exhausting a node's resources. */
import { describe, expect, it } from "vitest"
import { echo, receive } from "../../../../test/support/stepped/engineHelpers.ts"
import {
  bracha,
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
/** Replies with a string of `bytes` bytes, redirects if that is negative, or else waits. */
const big = makeProtocol("b", {
  ask: [
    "multiparty",
    ({ message: { bytes }, reply, refuse, wait }) => {
      if (bytes === undefined) return wait
      return bytes < 0 ? refuse.redirect(2) : reply({ text: "x".repeat(bytes) })
    }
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

describe("open calls", () => {
  const limits = { clientsBytesMax: 80_000 }

  it("rejects an excess call without affecting other clients", () => {
    const { ask, codes } = node(limits)
    expect(codes("a", 1)).toEqual([])
    expect(codes("a", 2)).toEqual([])
    expect(ask("a", 3)[0]).toMatchObject({
      code: "resource_exhausted",
      detail: "the client's account is full: it holds 8 KiB in calls; 79 KiB are free"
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

  it("forgets a stale call whose attempt was rejected, so that it can be retried", () => {
    const { codes, engine } = node(limits)
    for (const n of [1, 2]) codes("a", n, { deadlineMs: 500, bytes: -1 })
    expect(codes("a", 3)).toEqual(["resource_exhausted"])
    engine.step({ kind: "tick", atMs: NOW + 500 + LIMITS.sessionEvictAgeMs })
    expect(codes("a", 1, { bytes: -1 })).toEqual(["redirect"])
  })

  it("accepts retries of open calls while the node is at capacity", () => {
    const { codes } = node(limits)
    for (const index of [1, 2]) codes("1", 1, { index })
    expect(codes("1", 1, { index: 3 })).toEqual(["resource_exhausted"])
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

describe("a client's account", () => {
  const limits = { clientsBytesMax: 200_000 }
  const fill = ({ codes }: ReturnType<typeof node>, name: string, n: number, more = {}) => {
    let index = 2
    while (codes(name, n, { index, ...more })[0] !== "resource_exhausted") index++
    return index
  }

  it("takes over the sessions that peers or replay have opened", () => {
    const it = node(limits)
    it.codes("", 1, { bytes: 900 })
    it.codes("a", 1, { bytes: 900 })
    expect(it.engine.state.memory.listClients()).toEqual(["a"])
  })

  it("does not cache a reply that exceeds it, and never reruns the call", () => {
    const { codes } = node(limits)
    codes("a", 1, { index: 2, bytes: 38_000 })
    const ask = () => codes("a", 1, { bytes: 20_000 })
    expect([ask(), ask()]).toEqual([["answer"], ["outcome_unknown"]])
  })

  it("admits the oldest call although later replies fill it", () => {
    const it = node(limits)
    const next = fill(it, "a", 1, { bytes: 5_000 })
    expect(it.codes("a", 1, { index: 1, bytes: 5_000 })).toEqual(["answer"])
    expect(it.codes("a", 1, { index: next, ackedBelow: next, bytes: 1 })).toEqual(["answer"])
  })

  it("drops the replies of its client's earlier session first", () => {
    const it = node(limits)
    fill(it, "a", 1, { bytes: 5_000 })
    expect(it.codes("a", 2, { bytes: 5_000 })).toEqual(["answer"])
    expect(it.codes("a", 1, { index: 2, bytes: 5_000 })).toEqual(["outcome_unknown"])
  })

  it("loses the replies of an idle session when it is full", () => {
    const it = node(limits)
    fill(it, "a", 1, { bytes: 5_000 })
    it.engine.step({ kind: "tick", atMs: NOW + LIMITS.sessionEvictAgeMs })
    expect(it.engine.status.size()["clientBytes"]).toBe(0)
  })

  it("loses the replies that one slow call keeps its client from acknowledging", () => {
    const it = node(limits)
    it.codes("a", 1)
    const request = { index: fill(it, "a", 1, { bytes: 5_000 }), bytes: 5_000 }
    const atMs = NOW + LIMITS.sessionEvictAgeMs
    const retry = makeRequest("b", "ask", {}, { session: makeSession(1, NOW + 1) })
    it.engine.step({ kind: "request", atMs, route: 1, request: retry, client: "a" })
    it.engine.step({ kind: "tick", atMs })
    expect(it.codes("a", 1, request)).toEqual(["answer"])
  })

  it("loses nothing because another client's account is full", () => {
    const it = node(limits)
    it.codes("a", 1, { deadlineMs: 500 })
    fill(it, "eve", 2)
    it.engine.step({ kind: "tick", atMs: NOW + 20_000 })
    expect(it.codes("a", 1)).toEqual([])
  })

  it("defers a call that members vote in until it has room", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", limits)
    const { memory } = group.engines.get(1)!.state
    memory.charge("", "messages", limits.clientsBytesMax)
    for (const from of [2, 3]) receive(group, 1, from, echo(1))
    group.input(1, { kind: "tick" })
    expect(group.sizes(1)).toMatchObject({ instances: 0, deferred: 1 })
    memory.charge("", "messages", -limits.clientsBytesMax)
    group.input(1, { kind: "tick" })
    expect(group.sizes(1)).toMatchObject({ instances: 1, deferred: 0, earlyVotes: 0 })
  })

  it("makes progress although each node has filled it with different calls", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", limits)
    const call = (id: number, index: number) =>
      group.call(id, "broadcast", { text: "a" }, { name: "a", index })
    for (const id of group.ids) for (let i = 0; i < 20; i++) call(id, 20 * id + i)
    for (const id of group.ids) call(id, 1)
    group.settle()
    expect(group.ended(1)).toEqual([1])
  })
})
