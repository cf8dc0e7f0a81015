/** Hostile peers and clients, broken links and careless authors. */
import { describe, expect, it } from "vitest"
import type { HandlerFunction } from "../../src/server/types/protocol.ts"
import { makeCounter } from "../../test/support/counter.ts"
import {
  broadcastRequest,
  echo,
  makeSingleEngine,
  receive
} from "../../test/support/engineHelpers.ts"
import {
  bracha,
  EngineGroup,
  jsonCodec,
  latin1Bytes,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../test/support/engines.ts"

describe("P8: a peer fills only its own share", () => {
  it("early votes are bounded in bytes too", () => {
    const nodes = new EngineGroup(bracha, 4, "byzantine", { peerInFlightBytesMax: 10_000 })
    const body = jsonCodec.encode({ text: "x".repeat(1_000) })
    for (let i = 1; i <= 100; i++) receive(nodes, 1, 2, echo(i, { index: i, body }))
    expect(nodes.engines.get(1)!.size()["earlyVotes"]).toBeLessThan(11)
  })

  it("a rewind that the node did not ask for changes nothing", () => {
    const nodes = new EngineGroup(bracha, 4, "byzantine")
    nodes.settle()
    receive(nodes, 1, 2, { kind: "rewind", sequence: 2 ** 40 })
    expect(nodes.engines.get(1)!.counters["rewind_unasked"]).toBe(1)
  })

  it("a request for any range of a lane costs one walk of the sent log", () => {
    const nodes = new EngineGroup(bracha, 4, "byzantine")
    nodes.settle()
    for (let i = 1; i <= 50; i++) nodes.call(1, broadcastRequest(i))
    nodes.input(1, { kind: "turnEnd" })
    nodes.outputs.length = 0
    const request = { kind: "retransmitLane", lane: makeSession(1), from: 1, to: 2 ** 40 } as const
    for (let i = 0; i < 100; i++) receive(nodes, 1, 2, request)
    expect(nodes.outputs).toEqual([])
    nodes.input(1, { kind: "turnEnd" })
    expect(nodes.engines.get(1)!.counters["resent"]).toBe(50)
  })

  it("a peer that truncates again and again is examined once a tick", () => {
    const nodes = new EngineGroup(bracha, 4, "byzantine")
    nodes.settle()
    for (let i = 0; i < 100; i++) receive(nodes, 1, 2, { kind: "truncated", sequence: 1 + i })
    expect(nodes.engines.get(1)!.counters).toMatchObject({ truncated: 1, truncated_again: 99 })
    nodes.input(1, { kind: "tick" })
    receive(nodes, 1, 2, { kind: "truncated", sequence: 200 })
    expect(nodes.engines.get(1)!.counters["truncated"]).toBe(2)
  })
})

describe("P8: a client fills only bounded tables", () => {
  it("a client that jumps ahead loses its running calls, in one line of the report", () => {
    const waits = makeProtocol("w", { ask: ["quorum", () => []] })
    const { engine, step, call } = makeSingleEngine(waits, { windowCalls: 4 })
    for (let i = 1; i <= 1_000; i += 20) {
      const outputs = step(call("ask", i, { ackedBelow: i }))
      expect(outputs.filter((o) => o.kind === "report").length).toBeLessThanOrEqual(1)
    }
    expect(engine.size()["running"]).toBeLessThanOrEqual(8)
  })

  it("Effects of multiparty calls are bounded like all others", () => {
    const slow = makeProtocol("w", { ask: ["multiparty", () => ({ effect: 1 })] })
    const { engine, codes, call, step } = makeSingleEngine(slow, { handlerRunsMax: 4 })
    expect([1, 2, 3].flatMap((i) => codes(call("ask", i)))).toEqual(["resource_exhausted"])
    expect(engine.size()["effects"]).toBe(2)
    step({ kind: "effectResult", token: 1, result: [] })
    const again = step(call("ask", 3)).map(({ kind }) => kind)
    expect(again).toEqual(["run"])
  })

  it("a node that the client does not call keeps a window of answers, also after a restart", () => {
    const nodes = new EngineGroup(makeCounter(4), 3, "crash", { windowCalls: 4 })
    for (let i = 1; i <= 40; i++) {
      nodes.call(1, makeRequest("ctr", "add", { by: 1 }, { index: i, ackedBelow: i }))
      nodes.settle()
    }
    expect(nodes.engines.get(2)!.size()["replies"]).toBeLessThanOrEqual(4)
    nodes.boot(2)
    expect(nodes.engines.get(2)!.size()["replies"]).toBeLessThanOrEqual(4)
  })
})

describe("P7: a call takes effect once, and its answer stays the same", () => {
  it("an interrupted call never runs again", () => {
    let runs = 0
    const slow = makeProtocol("w", { ask: ["rpc", () => ({ effect: ++runs })] })
    const { step, codes, call } = makeSingleEngine(slow)
    step(call("ask", 1))
    // The client has left that route, and waits at a newer one.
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

  it("a refused attempt is no answer: the next one runs the handler again", () => {
    let full = true
    const ask: HandlerFunction = ({ refuse, reply }) => (full ? refuse.overloaded() : reply({}))
    const busy = makeProtocol("w", { ask: ["quorum", ask] })
    const { codes, call } = makeSingleEngine(busy)
    expect(codes(call("ask", 1))).toEqual(["resource_exhausted"])
    full = false
    expect(codes(call("ask", 1))).toEqual(["answer"])
  })

  it("an answer above a hole is there after a restart", () => {
    const nodes = new EngineGroup(makeCounter(4), 3, "crash", { windowCalls: 4 })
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

  it("a reply to another instance's call is kept across restarts", () => {
    const call = { session: latin1Bytes(makeSession(1)), index: 1, method: "ask" }
    const tells = makeProtocol("w", {
      ask: ["multiparty", () => []],
      tell: ["rpc", ({ reply }) => reply({ text: "late" }, { call })]
    })
    const nodes = new EngineGroup(tells, 3, "crash")
    nodes.call(1, makeRequest("w", "ask", {}))
    nodes.call(1, makeRequest("w", "tell", {}, { index: 2 }))
    nodes.boot(1)
    nodes.call(1, makeRequest("w", "ask", {}))
    expect(nodes.answers()).toEqual(['1: {"text":"late"}', '1: {"text":"late"}'])
  })
})
