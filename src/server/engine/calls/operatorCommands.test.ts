/** Tests what an operator sees of unfinished calls (openCalls.ts), and can do about them. */
import { describe, expect, it } from "vitest"
import { bracha, makeProtocol, makeSession } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { findWrongAccount } from "../../../testing/invariants/checkAccounts.ts"
import { CALL_TIMEOUT_MS } from "../../../wire/messages/message.ts"
import type { OperatorAction } from "./operatorCommands.ts"

const CALL = { session: makeSession(1), index: 1 }

/** Node 1 signs with an Effect that fails, and every call needs its signature. */
const protocol = makeProtocol("pay", {
  submit: [
    "multiparty",
    ({ message: { how }, self, forward, fail }) => {
      if (self === 1 && how === "hangs") return { effect: () => [] }
      if (self === 1 && how === "fails") return fail("unavailable", "down")
      return forward.vote({ value: how === "splits" ? self % 2 : 0 })
    }
  ],
  vote: [
    "phase",
    {
      agreed: {
        all: ({ self, forward }) =>
          self === 1 ? { effect: () => ({ failure: "key service is down" }) } : forward.sign({})
      }
    }
  ],
  sign: ["phase", { agreed: { all: ({ reply }) => reply({}) } }]
})

const start = (how = "", to = [1, 2, 3, 4]) => {
  const group = new SteppedGroup(protocol, 4, "byzantine")
  for (const node of to) group.call(node, "submit", { how }, { deadlineMs: 5_000 })
  group.pass()
  const getStatus = (node = 1) => group.engines.get(node)!.status
  const list = (node = 1) =>
    getStatus(node)
      .listOpenCalls()
      .map((it) => getStatus(node).describeCall(it))
  const operate = (action: OperatorAction) =>
    group.input(1, { kind: "operator", action, calls: [CALL] })
  const count = (kind: string) => group.outputs.filter(({ output }) => output.kind === kind).length
  return { group, getStatus, list, operate, count }
}

describe("the list of open calls", () => {
  it("names a failing Effect on its node, and that node as missing on the others", () => {
    const { group, list, getStatus } = start()
    group.endEffect(1)
    group.later(100)
    group.endEffect(1)
    const effect = { handler: "pay/vote", state: "waiting", attempts: 2, dueInMs: 200 }
    expect(list()).toMatchObject([{ method: "pay/submit", ageMs: 100, effect }])
    expect(list()[0]!.effect!.lastError).toContain("key service is down")
    expect(list(2)).toMatchObject([
      { effect: undefined, phases: [{ missing: [] }, { name: "pay/sign", missing: [1] }] }
    ])
    expect([getStatus(1).awaitsEffect, getStatus(2).awaitsEffect]).toEqual([true, false])
  })

  it("shows who has voted for which value", () => {
    const [call] = start("splits").list()
    expect(call!.request).toEqual({ how: "splits" })
    expect(call!.phases[0]!.values).toEqual([
      { voters: [1, 3], message: { value: 1 } },
      { voters: [2, 4], message: { value: 0 } }
    ])
  })

  it("shows a call handler's Effect while it hangs, and after its deadline", () => {
    const { group, list } = start("hangs")
    group.later(2_000)
    expect(list()[0]!.effect).toMatchObject({ handler: "pay/submit", runningMs: 2_000 })
    group.later(3_000)
    expect(list()[0]!.effect).toMatchObject({ state: "interrupted" })
  })

  it("shows why the node abstains, even after an acknowledgment and a checkpoint", () => {
    const { group, getStatus } = start("fails")
    group.call(1, "submit", {}, { index: 2, ackedBelow: 2 })
    group.compact(1)
    group.restart(1)
    expect(getStatus().describeCall(CALL)).toMatchObject({ abstention: "down" })
  })

  it("puts the calls that a Byzantine member may have invented last", () => {
    const group = new SteppedGroup(protocol, 4, "byzantine")
    group.isolate(4)
    group.send(4, 1, "vote", {}, { client: 2 })
    group.later(2_000)
    group.call(1, "submit", {})
    expect(group.engines.get(1)!.status.listOpenCalls()).toMatchObject([CALL, { index: 1 }])
  })

  it("shows that the node abstains, or has only one member's vote", () => {
    expect(start("fails").list()).toMatchObject([{ abstention: "down", method: "pay/submit" }])
    expect(start("", [2]).list()).toMatchObject([
      { request: undefined, phases: [{ missing: [1, 3, 4] }], actions: [] }
    ])
  })
})

describe("the outcome of a call, with which its span ends,", () => {
  it("is an error if the node has evicted the session of the open call", () => {
    const group = new SteppedGroup(protocol, 4, "byzantine", { sessionsMax: 1 })
    group.callAll("submit", { how: "splits" })
    group.later(20_000)
    group.call(1, "submit", {}, { client: 2, openedMs: group.atMs })
    const { status } = group.engines.get(1)!
    expect(status.getOutcome(CALL, false)).toMatchObject({ code: "session_expired" })
  })

  it("is an error after a discard, even once the client has acknowledged the call", () => {
    const { group, operate, getStatus } = start()
    operate("discard")
    group.call(1, "submit", {}, { index: 2, ackedBelow: 2 })
    expect(getStatus().getOutcome(CALL, false)).toMatchObject({ code: "outcome_unknown" })
  })

  it("is no error if the node has only dropped the reply", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.callAll("broadcast", { text: "a" })
    group.pass()
    const { state, status } = group.engines.get(1)!
    state.sessions.get(CALL.session)!.deleteReplies()
    expect(status.getOutcome(CALL, false)).toBeUndefined()
  })
})

describe("an operator", () => {
  it("replaces an attempt that hangs, whose late result is ignored", () => {
    const { group, operate, count, list } = start()
    operate("retry")
    expect([count("interrupt"), count("run")]).toEqual([1, 2])
    group.endEffect(1)
    expect(list()[0]!.effect).toMatchObject({ state: "running", attempts: 2, lastError: undefined })
  })

  it.each(["", "hangs", "splits"])("discards a call (%j), and the peers learn of it", (how) => {
    const { group, operate, list, getStatus, count } = start(how)
    operate("discard")
    expect([list(), getStatus().gaps, count("interrupt")]).toEqual([
      [],
      1,
      how === "splits" ? 0 : 1
    ])
    expect(group.answers()).toEqual(["1: outcome_unknown"])
    expect(findWrongAccount(group.engines.get(1)!.state)).toBeUndefined()
    operate("discard")
    group.later(2 * CALL_TIMEOUT_MS)
    expect(group.ids.map((id) => getStatus(id).gaps)).toEqual([1, 1, 1, 1])
  })

  it.each([false, true])(
    "discards durably before the node has started (restarts: %s)",
    (restarts) => {
      const { group, operate, list, getStatus, count } = start()
      group.isolate(1)
      group.replay(1)
      operate("discard")
      expect([getStatus().gaps, getStatus().pendingEffects]).toEqual([1, 0])
      group.outputs.length = 0
      if (restarts) group.replay(1)
      group.input(1, { kind: "started", expiryWatermarkMs: 0 })
      group.reconnect(1)
      group.later(2 * CALL_TIMEOUT_MS)
      expect([list(), count("run"), group.ended(1), getStatus(2).gaps]).toEqual([[], 0, [1], 1])
    }
  )

  it("frees an account that parked Effects have filled by discarding them", () => {
    const group = new SteppedGroup(protocol, 1, "crash", { clientsBytesMax: 200_000 })
    const submit = (index: number, name = "a") => {
      group.forgetAnswers()
      group.call(1, "submit", {}, { name, client: name.charCodeAt(0), index })
      return group.answers()
    }
    let next = 1
    while (submit(next).length === 0) next++
    group.restart(1)
    group.restart(1)
    const { state, status } = group.engines.get(1)!
    const calls = status.listOpenCalls()
    expect(status.listEffects().map((it) => it.state)).toEqual(new Array(next - 1).fill("parked"))
    while (submit(next).length === 0) next++
    expect([submit(next), submit(1, "b")]).toEqual([["1: resource_exhausted"], []])
    group.input(1, { kind: "operator", action: "discard", calls })
    expect([submit(next), status.gaps]).toEqual([[], calls.length])
    expect(findWrongAccount(state)).toBeUndefined()
  })

  it("cannot discard a call that a lane orders", () => {
    const ordered = makeProtocol("log", { put: ["multiparty", ({ wait }) => wait] })
    const group = new SteppedGroup(ordered, 3, "crash")
    group.call(1, "put", {})
    group.input(1, { kind: "operator", action: "discard", calls: [CALL] })
    expect(group.engines.get(1)!.status.describeCall(CALL)).toMatchObject({ actions: [] })
    expect(group.logged(1)).toEqual([])
  })
})
