import { describe, expect, it } from "vitest"
import {
  bracha,
  jsonCodec,
  latin1Bytes,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"
import { CALL_INDEX_MAX, decodeLane } from "../../wire/messages/laneKey.ts"
import { getMethodId, type PhaseMessage } from "../../wire/messages/message.ts"
import type { Codec } from "./types/protocol.ts"

const envelope = (method: string, message: object, sequence: number): PhaseMessage => ({
  kind: "phase",
  sequence,
  lane: makeSession(1),
  index: 1,
  method: getMethodId(`rb/${method}`),
  round: 0,
  ackedBelow: 1,
  body: jsonCodec.encode(message)
})

describe("engine", () => {
  it("delivers a broadcast on all correct nodes", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, makeRequest("rb", "broadcast", { text: "a" }))
    nodes.settle()
    expect(nodes.answers()).toEqual([1, 2, 3, 4].map((n) => `${n}: {"text":"a"}`))
  })

  it("decodes each distinct message body of a phase only once", () => {
    const decoded: Array<string> = []
    const noted: Codec = {
      ...jsonCodec,
      decode: (bytes) => {
        decoded.push(decodeLane(bytes))
        return jsonCodec.decode(bytes)
      }
    }
    const methods = bracha.methods.map((method) => ({ ...method, input: noted }))
    const nodes = new SteppedGroup({ ...bracha, methods }, 4, "byzantine")
    const echo = (from: number, text: string) =>
      nodes.input(1, { kind: "message", from, message: envelope("echo", { text }, 1) })
    nodes.call(1, rb("a"))
    for (const from of [2, 3]) echo(from, "a")
    echo(4, "b")
    // The node decodes the request, its own echo, its ready (sent after three matching echoes) and
    // the differing echo.
    expect(decoded).toEqual(["a", "a", "a", "b"].map((text) => JSON.stringify({ text })))
  })
})

const rb = (text: string, more = {}) => makeRequest("rb", "broadcast", { text }, more)
const delivered = (ids: ReadonlyArray<number>, text: string) =>
  ids.map((n) => `${n}: {"text":"${text}"}`)

describe("sessions", () => {
  it("answer a retry with the cached final reply without rerunning the call", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, rb("a"))
    nodes.settle()
    nodes.replies.length = 0
    nodes.call(1, rb("a"))
    nodes.call(1, rb("b"))
    expect(nodes.answers()).toEqual(delivered([1, 1], "a"))
  })

  it("reply on the newest link, even if an attempt on an older link arrives later", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.call(1, rb("a"), 8)
    nodes.call(1, rb("a"), 7)
    for (const id of [2, 3, 4]) nodes.call(id, rb("a"))
    nodes.settle()
    expect(nodes.replies.filter(({ from }) => from === 1).map(({ route }) => route)).toEqual([8])
  })

  it("hold a reply that is ready before the client's request arrives", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of [1, 2, 3]) nodes.call(id, rb("a"))
    nodes.settle()
    expect(nodes.answers()).toEqual(delivered([1, 2, 3], "a"))
    const records = nodes.logs.get(4)!.length
    nodes.call(4, rb("a"))
    expect(nodes.answers()).toEqual(delivered(nodes.ids, "a"))
    nodes.settle()
    expect(nodes.logs.get(4)).toHaveLength(records)
  })

  it("accept call indexes up to CALL_INDEX_MAX and reject higher indexes", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    const last = { index: CALL_INDEX_MAX, ackedBelow: CALL_INDEX_MAX }
    for (const id of nodes.ids) nodes.call(id, rb("a", last))
    nodes.settle()
    nodes.call(1, rb("b", { ...last, index: CALL_INDEX_MAX + 1 }))
    expect(nodes.answers()).toEqual([...delivered(nodes.ids, "a"), "1: window_full"].sort())
  })

  it.each([CALL_INDEX_MAX + 1, Number.MAX_SAFE_INTEGER])(
    "ignore the acknowledgment in a request with the invalid index %i",
    (index) => {
      const nodes = new SteppedGroup(bracha, 4, "byzantine")
      nodes.call(1, rb("b", { index, ackedBelow: index }))
      for (const id of nodes.ids) nodes.call(id, rb("a"))
      nodes.settle()
      expect(nodes.answers()).toEqual([...delivered(nodes.ids, "a"), "1: window_full"].sort())
    }
  )

  it("abort a request that reuses an open call's ID with a different body", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.call(1, rb("a"))
    nodes.call(1, rb("b"))
    expect(nodes.answers()).toEqual(["1: aborted"])
  })

  it("reject an acknowledged call and free its reply", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, rb("a"))
    nodes.settle()
    nodes.replies.length = 0
    for (const id of nodes.ids) nodes.call(id, rb("b", { index: 2, ackedBelow: 2 }))
    nodes.call(1, rb("a"))
    expect(nodes.answers()).toEqual(["1: already_acknowledged"])
    nodes.settle()
    expect(nodes.engines.get(1)!.status.size()["replies"]).toBe(1)
  })

  it("reject a session that was opened at or below the expiry watermark", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.boot(1, 1_000)
    nodes.call(1, rb("a"))
    expect(nodes.replies[0]!.reply).toMatchObject({
      code: "session_expired",
      expiryWatermarkMs: 1_000
    })
  })

  it("reject future-dated sessions as too early beyond a quarter of sessionsMax", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine", { sessionsMax: 8 })
    nodes.atMs = 1_000 - 60_001
    for (const n of [1, 2, 3]) nodes.call(1, rb("a", { session: makeSession(n) }))
    expect(nodes.answers()).toEqual(["1: too_early"])
  })

  it("reject a new session when the table is full, without affecting existing sessions", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine", { sessionsMax: 1 })
    for (const id of nodes.ids) nodes.call(id, rb("a"))
    nodes.call(1, rb("a", { session: makeSession(2) }))
    nodes.settle()
    expect(nodes.answers()).toEqual(
      [...delivered([1, 2, 3, 4], "a"), "1: resource_exhausted"].sort()
    )
  })
})

describe("sent messages", () => {
  it("are retransmitted when a broken link reconnects", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, rb("a"))
    for (const id of [1, 2, 3]) nodes.cut(id, 4)
    nodes.settle()
    for (const id of [1, 2, 3]) nodes.link(id, 4)
    nodes.settle()
    expect(nodes.answers()).toEqual(delivered(nodes.ids, "a"))
  })

  it("are retransmitted to a restarted node that had not finished them", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, rb("a"))
    nodes.settle((_, to) => to !== 4)
    for (const id of [1, 2, 3]) nodes.cut(id, 4)
    nodes.boot(4)
    for (const id of [1, 2, 3]) nodes.link(id, 4)
    nodes.call(4, rb("a"))
    nodes.settle()
    expect(nodes.answers()).toEqual(delivered(nodes.ids, "a"))
  })

  it("leave the sent log once every member has finished them", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, rb("a"))
    nodes.settle()
    nodes.settle()
    for (const id of nodes.ids) expect(nodes.engines.get(id)!.status.size()["sent"]).toBe(0)
  })

  it("are delivered locally and not retained when addressed only to their author", () => {
    const alone = makeProtocol("a", {
      call: ["multiparty", ({ self, message, forward }) => forward.note(message, { to: self })],
      note: ["phase", ({ message, reply }) => reply(message)]
    })
    const nodes = new SteppedGroup(alone, 4, "byzantine")
    for (const id of nodes.ids) nodes.call(id, makeRequest("a", "call", { text: "a" }))
    nodes.settle()
    for (const id of nodes.ids)
      nodes.call(id, makeRequest("a", "call", { text: "a" }, { index: 2 }))
    nodes.settle()
    expect(nodes.answers()).toEqual([1, 1, 2, 2, 3, 3, 4, 4].map((n) => `${n}: {"text":"a"}`))
    for (const id of nodes.ids) expect(nodes.engines.get(id)!.status.size()["sent"]).toBe(0)
  })

  it("do not count toward the in-flight limit of a peer that is not a recipient", () => {
    const targeted = makeProtocol("t", {
      call: ["multiparty", ({ message, forward }) => forward.note(message, { to: message.to })],
      note: ["phase", ({ message, reply, wait }) => (message.open ? wait : reply(message))]
    })
    const nodes = new SteppedGroup(targeted, 3, "crash", { peerInFlightBytesMax: 400 })
    const call = (index: number, to: number | string, open = false): void =>
      nodes.call(1, makeRequest("t", "call", { to, open }, { index }))
    // Node 3 never finishes this message, so it cannot report later messages as finished either.
    call(1, "all", true)
    for (let index = 2; index <= 20; index++) call(index, 2)
    nodes.settle()
    call(21, "all")
    nodes.settle()
    expect(nodes.engines.get(3)!.status.size()).toMatchObject({ replies: 1 })
    // The messages for node 2 also do not count while node 1 is waiting for its next tick.
    for (let index = 22; index <= 60; index++) {
      call(index, 2)
      nodes.input(1, { kind: "turnEnd" })
    }
    const queue = nodes.queues.get("1>3")!
    expect(queue).toEqual([])
    call(61, "all")
    nodes.input(1, { kind: "turnEnd" })
    expect(queue).toMatchObject([{ kind: "phase", index: 61 }])
  })

  it("are still delivered to a peer that acknowledged them before they were sent", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.settle()
    nodes.call(1, rb("a"))
    for (const from of [2, 3, 4]) {
      nodes.input(1, {
        kind: "message",
        from,
        message: { kind: "progress", received: 1, finished: 1 }
      })
    }
    for (const id of [2, 3, 4]) nodes.call(id, rb("a"))
    nodes.settle()
    expect(nodes.answers()).toEqual(delivered(nodes.ids, "a"))
  })

  it("cause new calls to be rejected while the sent log is full, but open calls finish", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine", { sentLogBytesMax: 100 })
    for (const id of nodes.ids) nodes.call(id, rb("a"))
    for (const id of [2, 3, 4]) nodes.cut(1, id)
    nodes.call(1, rb("b", { index: 2 }))
    for (let i = 3; i < 6; i++) nodes.call(1, rb("c", { index: i }))
    expect(nodes.answers()).toContain("1: resource_exhausted")
    for (const id of [2, 3, 4]) nodes.link(1, id)
    nodes.settle()
    expect(nodes.answers()).toEqual(expect.arrayContaining([...delivered(nodes.ids, "a")]))
  })
})

describe("votes", () => {
  it("record an author's second value as equivocation evidence without counting it", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.call(1, rb("a"))
    const echo = (text: string, sequence: number) =>
      nodes.input(1, { kind: "message", from: 2, message: envelope("echo", { text }, sequence) })
    echo("a", 1)
    echo("b", 2)
    echo("a", 3)
    const engine = nodes.engines.get(1)!
    expect(engine.status.counters).toMatchObject({ equivocation: 1, duplicate: 1 })
    expect(engine.state.equivocations.all).toMatchObject([{ author: 2, index: 1 }])
  })

  it("are dropped and counted if they cannot be decoded", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine")
    nodes.call(1, rb("a"))
    nodes.input(1, {
      kind: "message",
      from: 2,
      message: { ...envelope("echo", {}, 1), body: latin1Bytes("{") }
    })
    nodes.input(1, {
      kind: "message",
      from: 2,
      message: { ...envelope("echo", {}, 2), body: latin1Bytes("null") }
    })
    nodes.input(1, { kind: "message", from: 2, message: { ...envelope("nope", {}, 3) } })
    expect(nodes.engines.get(1)!.status.counters).toMatchObject({ malformed: 2, agree_on_threw: 1 })
  })

  it("from a single member do not open an instance in Byzantine mode", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine", { earlyVotesMax: 2048 })
    for (let i = 1; i <= 5_000; i++) {
      nodes.input(1, {
        kind: "message",
        from: 2,
        message: { ...envelope("echo", { text: "a" }, i), lane: makeSession(3), index: i }
      })
    }
    expect(nodes.engines.get(1)!.status.size()).toMatchObject({
      sessions: 0,
      instances: 0,
      earlyVotes: 2048
    })
  })

  it("that were dropped from the early-vote buffer are requested again", () => {
    const nodes = new SteppedGroup(bracha, 4, "byzantine", { windowCalls: 64, earlyVotesMax: 64 })
    for (let index = 1; index <= 64; index++) {
      for (const id of [1, 2, 3]) nodes.call(id, rb(`m${index}`, { index }))
    }
    nodes.settle((from, to) => to !== 4 || from === 1)
    expect(nodes.engines.get(4)!.status.counters["early_dropped"]).toBeGreaterThan(0)
    nodes.settle()
    const finals = nodes.logs
      .get(4)!
      .flatMap((r) => r.entries)
      .filter((e) => e.kind === "final")
    expect(finals).toHaveLength(64)
  })
})

describe("handlers", () => {
  it("poison only their own instance when they throw", () => {
    const boom = makeProtocol("rb", {
      broadcast: ["multiparty", ({ message, forward }) => forward.echo(message)],
      echo: [
        "phase",
        ({ message, wait }) => {
          if (message.text === "boom") throw new Error("boom")
          return wait
        }
      ]
    })
    const nodes = new SteppedGroup(boom, 1, "crash")
    nodes.call(1, rb("boom"))
    nodes.call(1, rb("fine", { index: 2 }))
    expect(nodes.answers()).toEqual(["1: handler_threw"])
    expect(nodes.engines.get(1)!.status.counters).toMatchObject({ handler_threw: 1 })
  })

  it("have none of their directives executed if one forwards to an unknown phase", () => {
    const wrong = makeProtocol("rb", {
      broadcast: [
        "multiparty",
        ({ message, forward }) => [
          forward.echo(message),
          { kind: "forward", method: "nope", message, to: "all" }
        ]
      ],
      echo: ["phase", ({ wait }) => wait]
    })
    const nodes = new SteppedGroup(wrong, 3, "crash")
    nodes.call(1, rb("a"))
    expect(nodes.answers()).toEqual(["1: handler_threw"])
    expect(
      nodes.logs
        .get(1)!
        .flatMap((r) => r.entries)
        .map((e) => e.kind)
    ).toEqual(["abstained"])
  })

  it("answer calls without phases immediately and write nothing to the WAL", () => {
    const echo = makeProtocol("rb", {
      broadcast: ["quorum", ({ message, reply }) => reply(message)]
    })
    const nodes = new SteppedGroup(echo, 3, "crash")
    nodes.call(1, rb("a"))
    expect(nodes.answers()).toEqual(delivered([1], "a"))
    expect(nodes.logs.get(1)).toEqual([])
  })
})
