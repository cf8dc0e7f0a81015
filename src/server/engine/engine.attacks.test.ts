/** Tests the engine against hostile peers and clients, broken links and buggy handlers. */
import { describe, expect, it } from "vitest"
import { makeCounter } from "../../../test/support/protocols/counter.ts"
import {
  broadcastRequest,
  echo,
  makeSingleEngine,
  receive
} from "../../../test/support/stepped/engineHelpers.ts"
import {
  bracha,
  jsonCodec,
  latin1Bytes,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"
import type { HandlerFunction } from "./types/protocol.ts"

describe("P8: per-peer resource limits", () => {
  it("bound early votes by size as well as by count", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine", { peerInFlightBytesMax: 10_000 })
    const body = jsonCodec.encode({ text: "x".repeat(1_000) })
    for (let i = 1; i <= 100; i++) receive(nodes, 1, 2, echo(i, { index: i, body }))
    expect(nodes.engines.get(1)!.status.size()["earlyVotes"]).toBeLessThan(11)
  })

  it("ignore an unsolicited rewind", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.settle()
    receive(nodes, 1, 2, { kind: "rewind", sequence: 2 ** 40 })
    expect(nodes.engines.get(1)!.status.counters["rewind_unasked"]).toBe(1)
  })

  it("coalesce repeated requests for a huge lane range into one pass over the sent log", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.settle()
    for (let i = 1; i <= 50; i++) nodes.call(1, broadcastRequest(i))
    nodes.input(1, { kind: "turnEnd" })
    nodes.outputs.length = 0
    const request = { kind: "retransmitLane", lane: makeSession(1), from: 1, to: 2 ** 40 } as const
    for (let i = 0; i < 100; i++) receive(nodes, 1, 2, request)
    expect(nodes.outputs).toEqual([])
    nodes.input(1, { kind: "turnEnd" })
    expect(nodes.engines.get(1)!.status.counters["resent"]).toBe(50)
  })

  it("process at most one truncation notice from a peer per tick", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.settle()
    for (let i = 0; i < 100; i++) receive(nodes, 1, 2, { kind: "truncated", sequence: 1 + i })
    expect(nodes.engines.get(1)!.status.counters).toMatchObject({
      truncated: 1,
      truncated_again: 99
    })
    nodes.input(1, { kind: "tick" })
    receive(nodes, 1, 2, { kind: "truncated", sequence: 200 })
    expect(nodes.engines.get(1)!.status.counters["truncated"]).toBe(2)
  })
})

describe("P8: per-client resource limits", () => {
  it("drop the running calls of a client that skips ahead, with at most one report", () => {
    const waits = makeProtocol("w", { ask: ["quorum", () => []] })
    const { engine, step, call } = makeSingleEngine(waits, {
      windowCalls: 4,
      clientsBytesMax: 70_000
    })
    for (let i = 1; i <= 1_000; i += 20) {
      const outputs = step(call("ask", i, { ackedBelow: i }))
      expect(outputs.filter((o) => o.kind === "report").length).toBeLessThanOrEqual(1)
    }
    expect(engine.status.size()["running"]).toBeLessThanOrEqual(8)
  })

  it("charge the Effects of multiparty calls", () => {
    const slow = makeProtocol("w", { ask: ["multiparty", () => ({ effect: 1 })] })
    const { engine, codes, call, step } = makeSingleEngine(slow, { clientsBytesMax: 400_000 })
    expect([1, 2, 3].flatMap((i) => codes(call("ask", i)))).toEqual(["resource_exhausted"])
    expect(engine.status.size()["effects"]).toBe(2)
    step({ kind: "effectResult", token: 1, result: [] })
    const again = step(call("ask", 3)).map(({ kind }) => kind)
    expect(again).toEqual(["run"])
  })

  it("cache at most a window of replies on a node with no client, even after a restart", () => {
    const nodes = new SteppedGroup(makeCounter(4), 3, "crash", { windowCalls: 4 })
    for (let i = 1; i <= 40; i++) {
      nodes.call(1, makeRequest("ctr", "add", { by: 1 }, { index: i, ackedBelow: i }))
      nodes.settle()
    }
    expect(nodes.engines.get(2)!.status.size()["replies"]).toBeLessThanOrEqual(4)
    nodes.boot(2)
    expect(nodes.engines.get(2)!.status.size()["replies"]).toBeLessThanOrEqual(4)
  })
})

describe("P7: at-most-once execution", () => {
  it("never reruns a call that was canceled or timed out", () => {
    let runs = 0
    const slow = makeProtocol("w", { ask: ["rpc", () => ({ effect: ++runs })] })
    const { step, codes, call } = makeSingleEngine(slow)
    step(call("ask", 1))
    // The client has moved to a newer route, so a cancellation on the old route is ignored.
    expect(step({ kind: "cancel", route: 0, session: makeSession(1), index: 1 })).toEqual([])
    expect(step({ kind: "cancel", route: 1, session: makeSession(1), index: 1 })).toMatchObject([
      { kind: "interrupt", token: 1 }
    ])
    expect(codes(call("ask", 1))).toEqual(["canceled"])
    step(call("ask", 2, { deadlineMs: 5 }))
    step({ kind: "tick", atMs: 2_005 })
    expect(codes(call("ask", 2))).toEqual(["deadline_exceeded"])
    expect(runs).toBe(2)
  })

  it("reruns the handler on a retry if the previous attempt was refused", () => {
    let full = true
    const ask: HandlerFunction = ({ refuse, reply }) => (full ? refuse.overloaded() : reply({}))
    const busy = makeProtocol("w", { ask: ["quorum", ask] })
    const { codes, call } = makeSingleEngine(busy)
    expect(codes(call("ask", 1))).toEqual(["resource_exhausted"])
    full = false
    expect(codes(call("ask", 1))).toEqual(["answer"])
  })

  it("keeps the cached replies above a gap in the call indexes across a restart", () => {
    const nodes = new SteppedGroup(makeCounter(4), 3, "crash", { windowCalls: 4 })
    for (const i of [1, 3, 4, 5, 6, 7, 8]) {
      nodes.call(
        1,
        makeRequest("ctr", "add", { by: i }, { index: i, ackedBelow: Math.max(1, i - 2) })
      )
      nodes.settle()
    }
    nodes.boot(1)
    nodes.replies.length = 0
    const slots = nodes.logs.get(1)!.length
    nodes.call(1, makeRequest("ctr", "add", { by: 8 }, { index: 8, ackedBelow: 6 }))
    expect(nodes.answers()).toEqual(['1: {"total":34}'])
    expect(nodes.logs.get(1)).toHaveLength(slots)
  })

  it("keeps a reply that was sent from another call's instance across a restart", () => {
    const call = { session: latin1Bytes(makeSession(1)), index: 1, method: "ask" }
    const tells = makeProtocol("w", {
      ask: ["multiparty", () => []],
      tell: ["rpc", ({ reply }) => reply({ text: "late" }, { call })]
    })
    const nodes = new SteppedGroup(tells, 3, "crash")
    nodes.call(1, makeRequest("w", "ask", {}))
    nodes.call(1, makeRequest("w", "tell", {}, { index: 2 }))
    nodes.boot(1)
    nodes.call(1, makeRequest("w", "ask", {}))
    expect(nodes.answers()).toEqual(['1: {"text":"late"}', '1: {"text":"late"}'])
  })
})
