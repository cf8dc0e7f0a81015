/** Tests each invariant checker on a correct history and on histories with one injected bug. */

import { describe, expect, it } from "vitest"
import { runToEnd } from "../../src/base/runToEnd.ts"
import type { Codec, MethodSpec, ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import type { WalEntry } from "../../src/server/engine/types/walRecord.ts"
import { toCallKey } from "../../src/testing/invariants/callKey.ts"
import { Checkers } from "../../src/testing/invariants/checkers.ts"
import type { SimCall } from "../../src/testing/invariants/simCall.ts"
import { formatReason } from "../../src/testing/linearizability/propertyViolation.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import {
  ABANDONED_METHOD,
  getMethodId,
  type PhaseMessage,
  type Reply
} from "../../src/wire/messages/message.ts"

const codec: Codec = {
  decode: (bytes) => ({ value: bytes[0] ?? 0 }),
  encode: (message) => Uint8Array.of((message as { value: number }).value)
}
const method: MethodSpec = {
  name: "add",
  fullName: "test.Sum/Add",
  call: "multiparty",
  input: codec,
  output: codec,
  forwards: ["echo"],
  replies: [],
  handler: () => ({ kind: "wait" })
}
const SPEC: ProtocolSpec = { name: "test.Sum", methods: [method] }
/** A protocol whose state machine adds each command to a sum and returns the sum. */
const SUMMING: ProtocolSpec = {
  ...SPEC,
  stateful: {
    lanes: { slots: { window: 8 } },
    stateMachine: {
      command: codec,
      initial: () => ({ sum: 0 }),
      apply: (state, command) => ({ value: (state.sum += command.value) })
    }
  }
}

const SESSION = makeSessionKey(1000, new Uint8Array(16))
const CALL = toCallKey(SESSION, 1)
const bytes = (value: number): Uint8Array => Uint8Array.of(value)

const envelope = (value: number, round = 0, sequence = 1): PhaseMessage => ({
  kind: "phase",
  sequence,
  lane: SESSION,
  index: 1,
  method: getMethodId("test.Sum/Echo"),
  round,
  ackedBelow: 1,
  body: bytes(value)
})
const final = (value: number): WalEntry => ({
  kind: "final",
  session: SESSION,
  index: 1,
  body: bytes(value)
})
const reply = (value: number): Reply => ({
  kind: "reply",
  session: SESSION,
  index: 1,
  body: bytes(value)
})
const decided = (index: number, value: number, call = index): WalEntry => ({
  kind: "decided",
  protocol: getMethodId("test.Sum"),
  lane: "slots",
  index,
  items: [{ command: bytes(value), call: { session: SESSION, index: call, method: "add" } }]
})

const newCall = (number = 1): SimCall => ({
  number,
  client: 100_000,
  method,
  consistent: true,
  key: undefined,
  mustComplete: true,
  result: undefined,
  calledMs: 0,
  endedMs: 0
})

/** Checks a history of nodes 1, 2 and 3, where node 3 is Byzantine. Returns any failure. */
const check = (
  history: (checkers: Checkers, call: SimCall) => void,
  spec = SPEC,
  quorums = false,
  totality = true
) => {
  const guarantees = { totality, quorums }
  const group = { members: 3, model: "crash", correct: [1, 2] } as const
  const checkers = new Checkers({
    spec,
    guarantees,
    ...group,
    durable: true,
    nowMs: () => 7
  })
  const call = newCall()
  checkers.calls.push(call)
  checkers.onCallSent(call, CALL)
  history(checkers, call)
  runToEnd(checkers.conclude())
  return checkers.violation && formatReason(checkers.violation)
}
const log = (checkers: Checkers, node: number, ...entries: ReadonlyArray<WalEntry>): void =>
  checkers.onDurable(node, { entries })
const completeCall = (checkers: Checkers, call: SimCall, value: number): void =>
  checkers.onCallEnded(call, { ok: true, value: bytes(value) })

/** A correct history: both correct nodes vote and reply, and the client accepts the reply. */
const clean = (checkers: Checkers, call: SimCall): void => {
  for (const node of [1, 2]) {
    log(checkers, node, envelope(1))
    checkers.onSent(node, envelope(1))
    log(checkers, node, final(1))
    checkers.onReplied(node, reply(1))
  }
  completeCall(checkers, call, 1)
}

describe("Checkers in a perNode phase", () => {
  const handler = { perNode: true, each: () => [] }
  const echo: MethodSpec = { ...method, fullName: "test.Sum/Echo", call: "phase", handler }
  const spec = { ...SPEC, methods: [method, echo] }
  const parts = [2, 3].map((to, i) => ({ ...envelope(to, 0, i + 1), to: [to] }))
  const checkParts = (more: (checkers: Checkers) => void) =>
    check((checkers, call) => {
      log(checkers, 1, ...parts)
      for (const part of parts) checkers.onSent(1, part)
      checkers.onStart(2)
      checkers.onReceived(2, 1, parts[0]!)
      call.mustComplete = false
      more(checkers)
    }, spec)

  it("accepts different values for different recipients", () => {
    expect(checkParts(() => {})).toBeUndefined()
  })

  it.each([{ to: [1, 3] }, {}])("reports a second value for one recipient: %j", (address) => {
    const second = { ...envelope(9, 0, 3), ...address }
    expect(checkParts((c) => log(c, 1, second))).toContain("P4: node 1 logged two values")
    expect(checkParts((c) => c.onSent(1, second))).toContain("P4: node 1 sent two values")
  })
})

describe("Checkers", () => {
  it("accepts a correct history, regardless of what a Byzantine node does", () => {
    expect(check(clean)).toBeUndefined()
    const withByzantine = (checkers: Checkers, call: SimCall): void => {
      checkers.onSent(3, envelope(5))
      checkers.onSent(3, envelope(6))
      log(checkers, 3, final(9), final(8))
      checkers.onReplied(3, reply(7))
      clean(checkers, call)
    }
    expect(check(withByzantine)).toBeUndefined()
  })

  const violations: ReadonlyArray<readonly [string, (c: Checkers, call: SimCall) => void]> = [
    ["P4: node 1 logged two values", (c) => [log(c, 1, envelope(1)), log(c, 1, envelope(2))]],
    ["P11: node 1 sent", (c) => c.onSent(1, envelope(1))],
    ["P4: node 1 sent", (c) => [log(c, 1, envelope(1)), c.onSent(1, envelope(2))]],
    ["P11: node 1 replied to call 1", (c) => c.onReplied(1, reply(1))],
    [
      "P7: node 1 sent two different replies",
      (c) => [log(c, 1, final(1)), c.onReplied(1, reply(2))]
    ],
    ["at most once: node 1 finished", (c) => [log(c, 1, final(1)), log(c, 1, final(1))]],
    ["node 1 logged sequence number 2, expected 1", (c) => log(c, 1, envelope(1, 0, 2))],
    [
      "P5: message 1 from node 1",
      (c, call) => [log(c, 1, envelope(1)), (call.mustComplete = false)]
    ],
    [
      "with {value: 2}, but node 1 replied with {value: 1}",
      (c) => [log(c, 1, final(1)), log(c, 2, final(2))]
    ],
    [
      "totality: node 1 finished call 1, but",
      (c, call) => [log(c, 1, final(1)), completeCall(c, call, 1)]
    ],
    ["\nnode 2 is stuck: lane slots is full", (c) => c.stuck.set(2, "lane slots is full")],
    ["liveness: call 1 from client", (c) => [log(c, 1, final(1)), log(c, 2, final(1))]],
    [
      "sent: accepted {value: 2}, but the reply was {value: 1}",
      (c, call) => [log(c, 1, final(1)), completeCall(c, call, 2)]
    ],
    ["completed twice", (c, call) => [clean(c, call), completeCall(c, call, 1)]],
    ["two different sessions or indexes", (c, call) => c.onCallSent(call, toCallKey(SESSION, 2))],
    ["call 2 reuses the session and index of call 1", (c) => c.onCallSent(newCall(2), CALL)],
    ["cannot be decoded", (c) => c.onDurable(1, undefined)],
    [
      "call 1 failed: aborted",
      (c, call) =>
        c.onCallEnded(call, { ok: false, code: "aborted", needed: 2, received: 0, outcomes: [] })
    ]
  ]
  it.each(violations)("detects the violation: %s", (what, history) => {
    expect(check(history)).toContain(what)
    expect(check(history)).toContain("at 7 ms")
  })

  it("accepts an unfinished call only if a node has given it up", () => {
    const abandon = (index: number) => (checkers: Checkers, call: SimCall) => {
      log(checkers, 1, final(1))
      completeCall(checkers, call, 1)
      const notice = { ...envelope(0), method: ABANDONED_METHOD, index, to: [] }
      log(checkers, 2, notice)
    }
    expect(check(abandon(2))).toContain("totality")
    expect(check(abandon(1))).toBeUndefined()
  })

  it("detects a message that is never delivered, even in a protocol with timers", () => {
    const lost = (checkers: Checkers, call: SimCall): void => {
      call.mustComplete = false
      log(checkers, 1, envelope(1))
      checkers.onCallsEnded()
    }
    const restless = { ...SPEC, stateful: { timers: {} } }
    expect(check(lost, restless)).toContain("P5: message 1 from node 1")
  })

  it("accepts different values in different rounds", () => {
    const rounds = (checkers: Checkers, call: SimCall): void => {
      clean(checkers, call)
      log(checkers, 1, envelope(5, 1, 2), envelope(6, 2, 3))
    }
    expect(check(rounds)).toBeUndefined()
  })
})

describe("the quorum checker", () => {
  it("requires votes from a quorum before a node finishes a call", () => {
    expect(check(clean, SPEC, true)).toBeUndefined()
    const alone = (checkers: Checkers): void => {
      log(checkers, 1, final(1))
    }
    // Node 3 is Byzantine, so the checker assumes that it voted. That is 1 vote out of 3.
    expect(check(alone, SPEC, true)).toContain("with votes from only 1 of 3 members")
    const own = (checkers: Checkers): void => log(checkers, 1, envelope(1), final(1))
    expect(check(own, SPEC, true)).not.toContain("quorum")
  })
})

describe("the decision checker", () => {
  const both = (checkers: Checkers, ...entries: ReadonlyArray<WalEntry>): void => {
    for (const node of [1, 2]) log(checkers, node, ...entries)
  }

  it("accepts a correct history", () => {
    const failure = check((checkers, call) => {
      both(checkers, decided(1, 4))
      checkers.onReplied(1, reply(4))
      completeCall(checkers, call, 4)
    }, SUMMING)
    expect(failure).toBeUndefined()
  })

  const violations: ReadonlyArray<readonly [string, (c: Checkers, call: SimCall) => void]> = [
    ["agreement: node 2 decided", (c) => [log(c, 1, decided(1, 4)), log(c, 2, decided(1, 5))]],
    ["at most once: node 1 decided", (c) => [log(c, 1, decided(1, 4)), log(c, 1, decided(1, 4))]],
    [
      "totality: slots/2",
      (c, call) => {
        both(c, decided(1, 4))
        log(c, 1, decided(2, 5))
        c.onReplied(1, reply(4))
        completeCall(c, call, 4)
      }
    ],
    [
      "hole: no node decided slots/1",
      (c, call) => {
        call.mustComplete = false
        both(c, decided(2, 5))
      }
    ],
    ["P11: node 1 replied to call 1", (c) => c.onReplied(1, reply(4))],
    [
      "returned {value: 5}, but a sequential execution returns {value: 4}",
      (c, call) => {
        both(c, decided(1, 4))
        c.onReplied(1, reply(5))
        completeCall(c, call, 5)
      }
    ],
    [
      // The call was decided in two slots and executed in both.
      "sequential: call 1",
      (c, call) => {
        both(c, decided(1, 4), decided(2, 4, 1))
        c.onReplied(1, reply(8))
        completeCall(c, call, 8)
      }
    ],
    [
      "durability: call 1 was acknowledged",
      (c, call) => [both(c, final(4)), completeCall(c, call, 4)]
    ]
  ]
  it.each(violations)("detects the violation: %s", (what, history) => {
    expect(check(history, SUMMING)).toContain(what)
  })

  it("accepts a log gap unless totality is guaranteed or a later command executed", () => {
    const behindHole = (checkers: Checkers, call: SimCall): void => {
      call.mustComplete = false
      both(checkers, decided(2, 4, 1))
    }
    expect(check(behindHole, SUMMING, false, false)).toBeUndefined()
    const ran = (checkers: Checkers, call: SimCall): void => {
      behindHole(checkers, call)
      checkers.onReplied(1, reply(4))
    }
    expect(check(ran, SUMMING, false, false)).toContain("hole: call 1")
  })
})

it.each([
  ["a message", envelope(1), /P5/],
  ["a reply", final(1), /totality/]
])("a node need not catch up on %s that was logged after its epoch ended", (_, entry, failure) => {
  const checkEndedAt = (endedMs: number) =>
    check((checkers, call) => {
      call.mustComplete = false
      checkers.epochEndedMs.set(2, endedMs)
      log(checkers, 1, entry)
      if (entry.kind === "final") checkers.onReplied(1, reply(1))
    })
  expect(checkEndedAt(6)).toBeUndefined()
  expect(checkEndedAt(8)).toMatch(failure)
})
