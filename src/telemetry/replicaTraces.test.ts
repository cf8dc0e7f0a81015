/** Tests which messages carry a traced call's context, and the limits on tracing. */

import { describe, expect, it } from "vitest"
import { makeProtocol } from "../../test/support/stepped/jsonProtocol.ts"
import { LIMITS, type Limits } from "../base/limits.ts"
import { makeQuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Output } from "../server/engine/types/output.ts"
import { RELEASED } from "../server/engine/types/protocol.ts"
import type { WalEntry } from "../server/engine/types/walRecord.ts"
import { makeSessionKey } from "../wire/messages/laneKey.ts"
import { getMethodId, type PhaseMessage, type Request } from "../wire/messages/message.ts"
import { type CallTrace, ReplicaTracer } from "./replicaTraces.ts"

const wait = () => ({ kind: "wait" })
const protocol = makeProtocol("p", { call: ["multiparty", wait], accept: ["phase", wait] })
const SESSION = makeSessionKey(1_000, new Uint8Array(16).fill(0x0a))
const makeTraceContext = (span: number): Uint8Array =>
  Uint8Array.from([...new Array(16).fill(9), ...new Array(8).fill(span), 1])
const FROM_CLIENT = makeTraceContext(200)

const request = (index: number, trace: Uint8Array = FROM_CLIENT): Request => ({
  kind: "request",
  session: SESSION,
  index,
  ackedBelow: 1,
  method: getMethodId("p/call"),
  deadlineMs: 0,
  body: new Uint8Array(0),
  trace
})
const envelope = (
  lane: string,
  index: number,
  body: Uint8Array,
  trace?: Uint8Array
): PhaseMessage => ({
  kind: "phase",
  sequence: 1,
  lane,
  index,
  method: getMethodId("p/accept"),
  round: 0,
  ackedBelow: 0,
  body,
  ...(trace && { trace })
})
const stored = (...entries: ReadonlyArray<WalEntry>): ReadonlyArray<Output> => [
  { kind: "store", record: { entries } }
]
const NOTHING = new Uint8Array(0)

const traces = (limits: Partial<Limits> = {}) => {
  const ended: Array<CallTrace> = []
  const parents: Array<Uint8Array> = []
  const clock = { nowMs: 1_000 }
  const it = new ReplicaTracer({
    limits: { ...LIMITS, ...limits },
    protocols: [protocol],
    system: makeQuorumSystem([1, 2, 3], "crash"),
    port: {
      nowMs: () => clock.nowMs,
      begin: (parent) => {
        parents.push(parent)
        const context = makeTraceContext(parents.length)
        return {
          context: () => context,
          end: (traced) => ended.push(traced),
          withParent: (effect) => [effect]
        }
      }
    }
  })
  const step = (
    input: Parameters<ReplicaTracer["before"]>[0],
    outputs: ReadonlyArray<Output> = []
  ) => {
    it.before(input)
    it.after(outputs)
  }
  const asked = (it: Request, outputs: ReadonlyArray<Output> = []) =>
    step({ kind: "request", atMs: 0, route: 1, request: it }, outputs)
  const turnEnd = (outputs: ReadonlyArray<Output>) => step({ kind: "turnEnd", atMs: 0 }, outputs)
  const tickAt = (nowMs: number) => {
    clock.nowMs = nowMs
    step({ kind: "tick", atMs: 0 })
  }
  const replied = (index: number) =>
    it.replied({ kind: "reply", session: SESSION, index, body: NOTHING })
  const traceOf = (message: PhaseMessage) => (it.sent(message) as PhaseMessage).trace
  /** Ends all open traces and returns how many there were. */
  const close = () => {
    const before = ended.length
    it.close()
    return ended.length - before
  }
  return { it, ended, parents, clock, step, asked, turnEnd, tickAt, replied, traceOf, close }
}

describe("ReplicaTracer", () => {
  it("keeps the trace of an open call for 30 s, and never ends it as a success", () => {
    const { it, asked, tickAt, ended } = traces()
    const canceled = { code: "canceled", body: NOTHING } as const
    it.status = {
      getOutcome: ({ index }) => (index === 1 ? "open" : index === 2 ? canceled : undefined),
      describeCall: () => undefined
    }
    for (const index of [1, 2, 3]) asked(request(index))
    tickAt(31_000)
    expect(ended.map(({ code }) => code)).toEqual(["canceled", undefined])
    tickAt(31_001)
    expect(ended[2]).toMatchObject({ code: "unfinished", endMs: 31_001 })
  })

  it("does not end a call at the notice that its epoch is closing", () => {
    const { it, asked, ended } = traces()
    const reply = { kind: "reply", session: SESSION, index: 1, body: NOTHING } as const
    asked(request(1))
    it.replied({ ...reply, code: "epoch_closing" })
    it.replied(reply)
    expect(ended.map(({ code }) => code)).toEqual([undefined])
  })

  it("attaches the trace context only to the traced call's phase messages", () => {
    const { asked, traceOf, parents } = traces()
    const own = envelope(SESSION, 1, NOTHING)
    asked(request(1), stored(own))
    expect(traceOf(own)).toEqual(makeTraceContext(1))
    expect(parents).toEqual([FROM_CLIENT])
    expect(traceOf(envelope(SESSION, 2, NOTHING))).toBeUndefined()
    expect(traceOf(envelope("log", 1, NOTHING))).toBeUndefined()
    expect(own.trace).toBeUndefined()
  })

  it("traces messages in other lanes only if the request's own step sends them", () => {
    const { asked, traceOf, turnEnd, close } = traces()
    asked(request(1), stored(envelope("log", 7, NOTHING)))
    expect(traceOf(envelope("log", 7, NOTHING))).toEqual(makeTraceContext(1))
    turnEnd(stored(envelope("log", 8, NOTHING)))
    expect(traceOf(envelope("log", 8, NOTHING))).toBeUndefined()
    expect(close()).toBe(1)
  })

  it("uses a peer's span as the parent when the peer's message starts the trace", () => {
    const { step, parents, ended, tickAt } = traces()
    const message = envelope("log", 5, NOTHING, makeTraceContext(77))
    step({ kind: "message", atMs: 0, from: 2, message })
    step(
      { kind: "turnEnd", atMs: 0 },
      stored({ kind: "decided", protocol: 0, lane: "log", index: 5, items: [] })
    )
    tickAt(1_200)
    expect(ended).toEqual([])
    tickAt(1_300)
    expect(parents).toEqual([makeTraceContext(77)])
    expect(ended[0]).toMatchObject({ lane: "log", index: 5, method: "p/accept", endMs: 1_000 })
    expect(ended[0]!.events.map(({ kind }) => kind)).toEqual(["received", "decided"])
  })

  it("uses the client's span as the parent even if a phase message arrives first", () => {
    const { step, asked, parents, traceOf } = traces()
    step({
      kind: "message",
      atMs: 0,
      from: 2,
      message: envelope(SESSION, 1, NOTHING, makeTraceContext(77))
    })
    asked(request(1))
    expect(traceOf(envelope(SESSION, 1, NOTHING))).toEqual(makeTraceContext(1))
    expect(parents).toEqual([FROM_CLIENT])
  })

  it("ends the span at the reply but records late messages before exporting it", () => {
    const { asked, step, replied, ended, tickAt, clock, close } = traces()
    asked(request(1), stored(envelope(SESSION, 1, NOTHING)))
    clock.nowMs = 1_010
    replied(1)
    clock.nowMs = 1_020
    step({
      kind: "message",
      atMs: 0,
      from: 2,
      message: envelope(SESSION, 1, NOTHING, makeTraceContext(77))
    })
    tickAt(1_400)
    expect([ended.length, close()]).toEqual([1, 0])
    expect(ended[0]).toMatchObject({ startMs: 1_000, endMs: 1_010, missed: 0, code: undefined })
    const kinds = ended[0]!.events.map(({ kind }) => kind)
    expect(kinds).toEqual(["request", "logged", "replied", "received"])
  })

  it("ends a trace that has been inactive for five seconds", () => {
    const { asked, ended, tickAt } = traces()
    asked(request(1))
    tickAt(5_900)
    expect(ended).toEqual([])
    tickAt(6_100)
    expect(ended[0]).toMatchObject({ endMs: 1_000 })
  })

  it("runs a handler's Effect under the span and traces the messages that it sends", () => {
    const { it: all, asked, step, traceOf } = traces()
    asked(request(1), [{ kind: "run", token: 4, effect: "effect" }])
    expect(all.effect(4, "effect")).toEqual(["effect"])
    expect(all.effect(5, "effect")).toBe("effect")
    step({ kind: "effectResult", atMs: 0, token: 4, result: RELEASED }, [])
    step(
      { kind: "effectResult", atMs: 0, token: 4, result: { kind: "wait" } },
      stored(envelope("log", 9, NOTHING))
    )
    expect(traceOf(envelope("log", 9, NOTHING))).toEqual(makeTraceContext(1))
  })
})

describe("ReplicaTracer limits", () => {
  it("traces at most tracesMax calls at once", () => {
    const { asked, close } = traces({ tracesMax: 3 })
    for (let index = 1; index <= 10; index++) asked(request(index))
    expect([close(), close()]).toEqual([3, 0])
  })

  it("starts at most tracesPerSecondMax traces per second", () => {
    const { asked, clock, close } = traces({ tracesPerSecondMax: 2 })
    for (let index = 1; index <= 10; index++) asked(request(index))
    expect(close()).toBe(2)
    clock.nowMs += 1_000
    for (let index = 11; index <= 20; index++) asked(request(index))
    expect(close()).toBe(2)
  })

  it("records at most traceEventsMax events per trace and counts the rest", () => {
    const { asked, step, ended, it: all } = traces({ traceEventsMax: 4 })
    asked(request(1))
    const message = envelope(SESSION, 1, NOTHING, makeTraceContext(77))
    for (let i = 0; i < 10; i++) step({ kind: "message", atMs: 0, from: 2, message })
    all.close()
    expect([ended[0]!.events.length, ended[0]!.missed]).toEqual([4, 7])
  })

  it("traces at most 16 instances of other lanes per call", () => {
    const { asked, traceOf } = traces()
    const messages = Array.from({ length: 40 }, (_, i) => envelope("log", i + 1, NOTHING))
    asked(request(1), stored(...messages))
    expect(messages.filter((one) => traceOf(one) !== undefined)).toHaveLength(16)
  })

  it("starts no trace for an unknown method or a missing or invalid context", () => {
    const { asked, step, close } = traces()
    asked({ ...request(1), method: 5 })
    asked(request(2, new Uint8Array(25)))
    const { trace: _, ...untraced } = request(3)
    asked(untraced)
    const message = { ...envelope(SESSION, 1, NOTHING, makeTraceContext(77)), method: 5 }
    step({ kind: "message", atMs: 0, from: 2, message })
    expect(close()).toBe(0)
  })
})
