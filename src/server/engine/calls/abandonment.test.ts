/** Tests which unfinished calls a node keeps, and what its peers learn when it gives one up. */
import { describe, expect, it } from "vitest"
import { echo, receive } from "../../../../test/support/stepped/engineHelpers.ts"
import { bracha, makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { LIMITS } from "../../../base/limits.ts"
import { findWrongAccount } from "../../../testing/invariants/checkAccounts.ts"
import { ABANDONED_METHOD, CALL_TIMEOUT_MS } from "../../../wire/messages/message.ts"
import { announceAbandoned } from "./abandonment.ts"
import { EVICTED } from "./eviction.ts"
import { BACKLOG_MS, giveUp } from "./replies.ts"

/** By default, a call needs the votes of all nodes. */
const unanimous = makeProtocol("p", {
  run: [
    "multiparty",
    ({ message: { ends }, forward, reply, wait }) =>
      ends === "never" ? wait : ends === "at once" ? reply({}) : forward.vote({})
  ],
  vote: ["phase", { agreed: { all: ({ reply }) => reply({}) } }]
})
const SMALL = { clientsBytesMax: 200_000 }
const LARGE = "x".repeat(2_000)
const STALE_MS = LIMITS.sessionEvictAgeMs + 2_000

const getGaps = (group: SteppedGroup) => group.ids.map((id) => group.engines.get(id)!.status.gaps)

/** Makes calls that never end until node 1 refuses one. */
const fill = (group: SteppedGroup, name: string, client: number): void => {
  group.forgetAnswers()
  for (let index = 1; group.replies.length === 0; index++)
    group.call(1, "run", { ends: "never" }, { name, client, index, deadlineMs: 100 })
}

describe("a node that is behind", () => {
  it("waits for a slow peer's backlog, although the account has no room for new calls", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", SMALL)
    group.isolate(4)
    for (let index = 1; index <= 10; index++) {
      for (const id of [1, 2, 3])
        group.call(id, "broadcast", { text: "a" }, { index, ackedBelow: index })
      group.pass()
    }
    group.reconnect(4)
    for (let second = 0; second < 30; second++) {
      group.later(1_000, ({ from, phase }) => from !== 3 && phase !== "ready")
      group.call(4, "broadcast", { text: "a" }, { index: 11, ackedBelow: 11 })
    }
    group.later(1_000)
    expect([group.ended(4).length, getGaps(group)[3]]).toEqual([10, 0])
  })

  it.each([false, true])("finishes 20,000 missed calls (restarted: %s)", (restarts) => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.callAll("broadcast", { text: "a" }, { name: "ann" })
    group.isolate(4)
    for (let index = 1; index <= 20_001; index++) {
      const call = { name: "ann", index, ackedBelow: Math.max(1, index - 500) }
      for (const id of [1, 2, 3]) group.call(id, "broadcast", { text: "a" }, call)
      if (index % 500 === 0) group.pass()
    }
    if (restarts) group.restart(4)
    group.reconnect(4)
    // The client's newest request overtakes the peers' backlog.
    group.callAll("broadcast", { text: "a" }, { name: "ann", index: 20_002, ackedBelow: 20_002 })
    group.later(2_000)
    expect(group.ended(4)).toHaveLength(20_002)
    expect(getGaps(group)).toEqual([0, 0, 0, 0])
  })
})

describe("a Byzantine member", () => {
  it("causes no gap with notices about calls that do not exist", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", { earlyVotesMax: 4 })
    for (let index = 1; index <= 10; index++)
      receive(group, 1, 4, echo(index, { index, method: ABANDONED_METHOD }))
    expect([group.counts(1)["notice_dropped"], getGaps(group)[0]]).toEqual([6, 0])
  })

  it("cannot fill the log with notices by voting in an abandoned call", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    group.call(1, "broadcast", { text: "a" })
    const { state } = group.engines.get(1)!
    giveUp(state, state.sessions.all()[0]!, 1, EVICTED, "it is a test")
    for (let i = 0; i < 10_000; i++) group.send(4, 1, "echo", { text: "a" })
    expect(group.counts(1)["notice_dropped"]).toBeGreaterThan(5_000)
    const before = state.sent.last
    group.send(4, 1, "echo", { text: "a" }, { openedMs: 0 })
    expect(state.sent.last).toBe(before + 1)
  })

  it("cannot fill the log with notices by voting in an expired session", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine")
    for (let index = 1; index <= 10_000; index++)
      group.send(4, 1, "echo", { text: "a" }, { index, openedMs: 0 })
    expect(group.sizes(1)["sent"]).toBeLessThan(5_000)
  })
})

describe("a node that has only one peer's vote in a Byzantine group", () => {
  const fromLeader = makeProtocol("p", {
    run: ["multiparty", ({ self, forward, wait }) => (self === 2 ? forward.final({}) : wait)],
    final: ["phase", { each: ({ reply }) => reply({}) }]
  })
  const causes: Record<string, (group: SteppedGroup) => void> = {
    "its log was full": (group) => {
      group.input(1, { kind: "logFull", full: true })
      group.call(1, "run", {})
      group.input(1, { kind: "logFull", full: false })
    },
    "a restart made it forget the request": (group) => {
      group.call(1, "run", {})
      group.restart(1)
      group.reconnect(1)
    },
    "the request was lost": () => {}
  }
  const start = (cause: string) => {
    const group = new SteppedGroup(fromLeader, 4, "byzantine")
    causes[cause]!(group)
    for (const id of [2, 3, 4]) group.call(id, "run", {})
    group.later(BACKLOG_MS - 2_000)
    expect([group.ended(1), group.ended(3), getGaps(group)]).toEqual([[], [1], [0, 0, 0, 0]])
    return group
  }

  it.each(Object.keys(causes))("reports one gap after a minute if %s", (cause) => {
    const group = start(cause)
    group.later(2 * BACKLOG_MS)
    expect(getGaps(group)).toEqual([1, 0, 0, 0])
  })

  it.each(["its log was full", "the request was lost"])(
    "reports a gap if %s, and the session expires within that minute",
    (cause) => {
      const group = new SteppedGroup(fromLeader, 4, "byzantine", { sessionsMax: 2 })
      causes[cause]!(group)
      for (const id of [2, 3, 4]) group.call(id, "run", {})
      for (const client of [2, 3, 4]) {
        group.callAll("run", {}, { client, openedMs: group.atMs })
        group.later(STALE_MS)
      }
      expect([group.sizes(1)["instances"], getGaps(group)]).toEqual([0, [1, 0, 0, 0]])
    }
  )

  it("reports no gap if the client retries in time", () => {
    const group = start("its log was full")
    group.call(1, "run", {})
    group.later(BACKLOG_MS)
    expect([group.ended(1), getGaps(group)]).toEqual([[1], [0, 0, 0, 0]])
  })
})

describe("a full account", () => {
  it("costs another client no call", () => {
    const group = new SteppedGroup(unanimous, 3, "crash", SMALL)
    for (const id of [1, 2]) group.call(id, "run", {}, { name: "ann", deadlineMs: 100 })
    group.later(STALE_MS)
    fill(group, "eve", 2)
    group.later(STALE_MS)
    group.call(3, "run", {}, { name: "ann" })
    group.pass()
    expect(group.answers().filter((it) => it.endsWith("{}"))).toHaveLength(3)
  })

  it("ends none of another client's running calls without phases", () => {
    const spec = makeProtocol("p", {
      run: ["multiparty", ({ wait }) => wait],
      get: ["rpc", ({ message, reply }) => (message.slow ? { effect: () => reply({}) } : reply({}))]
    })
    const group = new SteppedGroup(spec, 3, "crash", { windowCalls: 2, clientsBytesMax: 4e6 })
    for (let index = 1; index <= 20; index++)
      group.call(1, "get", { slow: index % 2 }, { name: "ann", index, ackedBelow: index })
    for (let minute = 0; minute < 2; minute++) {
      for (let index = 1; index <= 2; index++)
        group.call(1, "run", { text: "x".repeat(4e5) }, { name: "eve", client: 2, index })
      group.later(61_000)
    }
    while (group.endEffect(1));
    expect(group.engines.get(1)!.state.memory.getHeld("ann", "calls")).toBe(0)
  })

  it("does not make a nearly full account count as full", () => {
    const group = new SteppedGroup(unanimous, 3, "crash", { clientsBytesMax: 2_000_000 })
    for (let index = 1; index <= 45; index++)
      group.call(1, "run", {}, { name: "ann", index, deadlineMs: 100 })
    const large = { ends: "never", text: "x".repeat(60_000) }
    for (let second = 0; second < 15; second++) {
      for (const index of [1, 2, 3]) group.call(1, "run", large, { name: "eve", client: 2, index })
      group.later(1_000)
    }
    expect(group.ended(1)).toEqual([])
  })

  it("loses the calls in which the node has not voted first", () => {
    const group = new SteppedGroup(unanimous, 3, "crash", SMALL)
    for (const id of [1, 2]) group.call(id, "run", {}, { name: "ann", deadlineMs: 100 })
    fill(group, "ann", 2)
    group.later(STALE_MS)
    group.call(1, "run", { ends: "never", text: LARGE }, { name: "ann", client: 3 })
    group.later(2_000)
    expect(group.counts(1)["abandoned"]).toBeGreaterThan(0)
    group.forgetAnswers()
    group.call(3, "run", {}, { name: "ann" })
    group.pass()
    expect(group.answers()).toContain("1: {}")
    expect(findWrongAccount(group.engines.get(1)!.state)).toBeUndefined()
  })

  it("is not the sum of several clients' accounts after a restart", () => {
    const group = new SteppedGroup(unanimous, 3, "crash", SMALL)
    for (let client = 1; client <= 20; client++)
      group.call(1, "run", {}, { name: `${client}`, client })
    group.restart(1)
    group.reconnect(1)
    for (const client of [21, 22]) {
      fill(group, "eve", client)
      group.later(STALE_MS)
    }
    const { sessions } = group.engines.get(1)!.state
    const evicted = group.logEntries(1).flatMap((it) => (it.kind === "final" ? it.session : []))
    expect(new Set(evicted.map((key) => sessions.get(key)?.client.name))).toEqual(new Set(["eve"]))
  })

  it.each([false, true])("is not the sum of their replies either (compacted: %s)", (compacts) => {
    const ask = makeProtocol("p", { run: ["multiparty", ({ reply }) => reply({ text: LARGE })] })
    const group = new SteppedGroup(ask, 3, "crash", SMALL)
    const callAll = () => {
      for (let client = 1; client <= 30; client++)
        group.call(1, "run", {}, { name: `${client}`, client })
    }
    callAll()
    if (compacts) group.compact(1)
    group.restart(1)
    callAll()
    expect(group.clientReplies.map(({ code }) => code)).toEqual(new Array(60).fill(undefined))
  })

  it.each(["before", "after"])("lets one vote that arrives %s a refusal open the call", (when) => {
    const group = new SteppedGroup(unanimous, 4, "byzantine", SMALL)
    const vote = () => group.send(2, 1, "vote", {}, { index: 99 })
    fill(group, "ann", 1)
    const before = group.sizes(1)["instances"]!
    if (when === "before") vote()
    group.call(1, "run", {}, { name: "ann", index: 99 })
    if (when === "after") vote()
    expect(group.sizes(1)["instances"]).toBe(before + 1)
  })

  it("admits one call at a time as a session's oldest", () => {
    const group = new SteppedGroup(unanimous, 3, "crash", SMALL)
    fill(group, "eve", 1)
    const before = group.sizes(1)["instances"]!
    for (const index of [99, 50, 51, 52])
      group.call(1, "run", {}, { name: "eve", index, ackedBelow: index === 99 ? 1 : index })
    expect(group.sizes(1)["instances"]).toBe(before + 1)
  })

  it("loses nothing while the node has no quorum", () => {
    const group = new SteppedGroup(unanimous, 3, "crash", SMALL)
    group.isolate(1)
    for (const client of [1, 2]) {
      fill(group, "ann", client)
      group.later(STALE_MS)
    }
    expect(getGaps(group)).toEqual([0, 0, 0])
  })
})

describe("the peers of a node that gives up a call", () => {
  /** Node 1 evicts call 1, in which it has not voted, and for which nodes 2 and 3 are waiting. */
  const evict = (beforeEviction = (_: SteppedGroup) => {}) => {
    const group = new SteppedGroup(unanimous, 3, "crash", SMALL)
    fill(group, "ann", 1)
    for (const id of [2, 3]) group.call(id, "run", {}, { name: "ann" })
    group.later(STALE_MS)
    beforeEviction(group)
    group.call(1, "run", { ends: "never" }, { name: "ann", client: 2 })
    group.later(2_000)
    expect(group.ended(1)).toContain(1)
    return group
  }
  const expectGaps = (group: SteppedGroup): void => {
    group.later(CALL_TIMEOUT_MS + 2_000)
    for (const id of [2, 3]) expect(group.reports(id).join()).toContain("a peer has given up")
  }

  it("report a gap", () => expectGaps(evict()))

  it("pass on a notice that only one of them has received", () => {
    const group = new SteppedGroup(unanimous, 3, "crash")
    for (const id of [2, 3]) group.call(id, "run", {})
    const lane = group.engines.get(2)!.state.sessions.all()[0]!.key
    announceAbandoned(group.engines.get(1)!.state, { lane, index: 1 }, { to: 2 })
    group.later(CALL_TIMEOUT_MS + 4_000)
    expect(getGaps(group).slice(1)).toEqual([1, 0])
    expectGaps(group)
  })

  it("have not given up a call that they finish after they have passed its notice on", () => {
    const group = new SteppedGroup(unanimous, 3, "crash")
    for (const id of [2, 3]) group.call(id, "run", {})
    const lane = group.engines.get(2)!.state.sessions.all()[0]!.key
    announceAbandoned(group.engines.get(1)!.state, { lane, index: 1 }, { to: 2 })
    group.later(CALL_TIMEOUT_MS + 4_000)
    group.cut(2, 3)
    group.call(1, "run", {})
    group.pass()
    // A checkpoint replays the finished call before the notice.
    group.compact(2)
    group.restart(2)
    const session = group.engines.get(2)!.state.sessions.get(lane)!
    expect([session.isFinished(1), session.abandoned.has(1)]).toEqual([true, false])
  })

  it.each([false, true])("are told after the node restarts (compacted: %s)", (compacts) => {
    const group = evict((it) => it.cut(1, 2))
    if (compacts) group.compact(1)
    group.restart(1)
    group.reconnect(1)
    expectGaps(group)
  })

  it("evict the call if it fills their accounts, although its client still waits", () => {
    const group = new SteppedGroup(unanimous, 3, "crash", SMALL)
    const large = { text: "x".repeat(9_000) }
    group.call(1, "run", large, { name: "ann" })
    receive(group, 1, 2, echo(1, { method: ABANDONED_METHOD }))
    for (let second = 0; second < 20; second++) {
      group.call(1, "run", large, { name: "ann", index: 2 })
      group.later(1_000)
    }
    expect(group.ended(1)).toEqual([1])
  })

  it("are told again after they restart", () => {
    const group = evict()
    group.restart(2)
    group.reconnect(2)
    expectGaps(group)
  })

  it.each(["never", "from the log", "from a checkpoint"])(
    "are told again if they restart and vote later (the node restarts %s)",
    (restarts) => {
      const group = new SteppedGroup(unanimous, 3, "crash", SMALL)
      fill(group, "ann", 1)
      group.later(STALE_MS)
      group.call(1, "run", { ends: "never" }, { name: "ann", client: 2 })
      group.later(3_000)
      expect(group.ended(1)).toContain(1)
      if (restarts === "from a checkpoint") group.compact(1)
      for (const id of restarts === "never" ? [2] : [1, 2]) {
        group.restart(id)
        group.reconnect(id)
      }
      for (const id of [2, 3]) group.call(id, "run", {}, { name: "ann" })
      group.later(1_000)
      expectGaps(group)
    }
  )

  it("report nothing if the call finishes without that node", () => {
    const group = new SteppedGroup(bracha, 4, "byzantine", SMALL)
    for (let index = 1; group.replies.length === 0; index++)
      group.call(1, "broadcast", { text: "a" }, { name: "ann", index, deadlineMs: 100 })
    group.later(STALE_MS)
    group.call(1, "broadcast", { text: "a" }, { name: "ann", client: 2 })
    group.later(2_000)
    expect(group.ended(1)).toContain(1)
    for (const id of [2, 3, 4]) group.call(id, "broadcast", { text: "a" }, { name: "ann" })
    group.later(CALL_TIMEOUT_MS + 2_000)
    expect(getGaps(group).slice(1)).toEqual([0, 0, 0])
  })

  it.each(["waiting", "restarted", "late"])("are told if it cannot track the call (%s)", (peer) => {
    const group = new SteppedGroup(unanimous, 3, "crash", { windowCalls: 4, ...SMALL })
    const call = () => [2, 3].map((id) => group.call(id, "run", {}, { name: "ann" }))
    if (peer !== "late") call()
    group.isolate(1)
    for (let index = 2; index < 400; index += 2)
      group.call(1, "run", { ends: "at once" }, { name: "ann", index, ackedBelow: index })
    group.reconnect(1)
    group.later(2_000)
    if (peer === "late") call()
    if (peer === "restarted") group.restart(2)
    group.reconnect(2)
    expectGaps(group)
  })
})
