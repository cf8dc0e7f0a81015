import { describe, expect, it } from "vitest"
import { jsonCodec, makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import type { Limits } from "../../../base/limits.ts"
import { decodeRecord, encodeRecord } from "../../wal/recordCodec.ts"
import type { AnyHandler, Codec, StatefulSpec } from "../types/protocol.ts"

const define = (vote: AnyHandler, stateful?: StatefulSpec) =>
  makeProtocol(
    "pay",
    {
      submit: [
        "multiparty",
        ({ message, self, forward, fail }) =>
          message.down?.includes(self) ? fail("unavailable", "down") : forward.vote({})
      ],
      vote: ["phase", vote]
    },
    stateful
  )

/** Three nodes, of which only node 1 books. `outcomes` replace the results of its next runs. */
const start = (limits: Partial<Limits> = {}, outcomes: Array<unknown> = []) => {
  const runs: Array<string> = []
  const book = ({ self, votes, call, reply }: any) => {
    const effect = () => {
      runs.push(`call ${call.index} with ${votes.all.map(({ from }: any) => from)}`)
      return outcomes.shift() ?? reply({})
    }
    return self === 1 ? { effect } : reply({})
  }
  const group = new SteppedGroup(define({ agreed: book }), 3, "crash", limits)
  let index = 0
  const submit = (count = 1, message = {}, to = group.ids) => {
    for (let i = 0; i < count; i++) {
      const call = { index: ++index, ackedBelow: index, deadlineMs: 100, name: "ann" }
      for (const node of to) group.call(node, "submit", message, call)
      group.later(1)
    }
  }
  const finish = () => {
    group.later(1)
    while (group.endEffect(1)) group.later(1)
  }
  const restart = (from: string) => {
    if (from === "a checkpoint") group.compact(1)
    group.outputs.length = 0
    group.restart(1)
  }
  return { group, runs, submit, finish, restart, gaps: () => group.engines.get(1)!.status.gaps }
}
const SOURCES = ["the log", "a checkpoint"]

describe("a phase handler's Effect", () => {
  it.each(SOURCES)(
    "reruns with its own votes until it succeeds, after restarts from %s",
    (from) => {
      const { group, runs, submit, finish, restart } = start({}, [{ failure: "down" }, []])
      submit()
      finish()
      restart(from)
      finish()
      restart(from)
      group.reconnect(1)
      finish()
      expect(runs).toEqual(["call 1 with 1,2", "call 1 with 1,2"])
    }
  )

  it.each([{ failure: "down" }, { kind: "fail", code: "unavailable", detail: "down", cause: {} }])(
    "is retried with backoff after the outcome %j",
    (outcome) => {
      const { group, runs, submit, finish } = start({}, [outcome, outcome])
      submit()
      const counts = [0, 100, 100, 100].map((ms) => {
        group.later(ms)
        finish()
        return runs.length
      })
      expect(counts).toEqual([1, 2, 2, 3])
      expect(group.answers()).toContain("1: {}")
      expect(group.counts(1)["effect_failed"]).toBe(2)
    }
  )

  it.each([{ kind: "wait" }, "no directive"])(
    "ends its call after the invalid result %j",
    (result) => {
      const { group, runs, submit, finish, restart, gaps } = start({}, [result])
      submit()
      finish()
      expect(group.clientReplies).toContainEqual(
        expect.objectContaining({
          from: 1,
          code: "handler_threw",
          detail: expect.stringContaining("pay/vote")
        })
      )
      restart("the log")
      group.reconnect(1)
      finish()
      expect([runs.length, gaps()]).toEqual([1, 1])
    }
  )

  it("leaves its call open if one Byzantine member's message makes its result invalid", () => {
    const each = ({ message, reply }: any) => ({ effect: () => (message.isBad ? 0 : reply({})) })
    const group = new SteppedGroup(define({ each }), 4, "byzantine")
    group.call(1, "submit", { down: [1] })
    group.send(4, 1, "vote", { isBad: true })
    group.send(3, 1, "vote", {})
    while (group.endEffect(1));
    expect(group.logEntries(1).findLast(({ kind }) => kind === "final")).not.toHaveProperty("code")
  })

  it("runs before the node has started, but its directives wait until then", () => {
    const { group, runs, submit } = start({}, [{ failure: "down" }])
    submit()
    const { length } = group.disk(1)
    group.outputs.length = 0
    const { status } = group.replay(1)
    for (const ms of [0, 100, 100]) {
      group.atMs += ms
      group.input(1, { kind: "resumeEffects" })
      group.endEffect(1)
    }
    expect([runs.length, status.pendingEffects]).toEqual([2, 0])
    expect(group.disk(1).slice(length)).toMatchObject([{ entries: [{ kind: "effectResumed" }] }])
    group.input(1, { kind: "started", expiryWatermarkMs: 0 })
    expect([group.endEffect(1), group.ended(1)]).toEqual([false, [1]])
  })

  it.each([
    ["is no gap if it has replied", [], 0],
    ["is a gap if further steps would follow", [[]], 1]
  ])("that succeeds in an epoch that then ends %s", (_, outcomes, gaps) => {
    const { group, submit } = start({}, [{ failure: "down" }, ...outcomes])
    submit()
    group.endEffect(1)
    group.outputs.length = 0
    const { status } = group.replay(1)
    group.input(1, { kind: "resumeEffects" })
    group.endEffect(1)
    expect([status.pendingEffects, status.countFinalGaps(true)]).toEqual([0, gaps])
  })

  it("gives up by succeeding with fail", () => {
    const { group, submit, finish } = start({}, [{ kind: "fail", code: "aborted", detail: "" }])
    submit()
    finish()
    expect(group.answers()).toContain("1: handler_failed")
    expect(group.sizes(1)["pendingEffects"]).toBe(0)
  })

  it.each(SOURCES)("outlives its deadline, call and session, and a restart from %s", (from) => {
    const { group, runs, submit, finish, restart, gaps } = start({ windowCalls: 2, sessionsMax: 1 })
    submit(8)
    group.cancel(1, { index: 8 })
    group.later(11_000)
    group.callAll("submit", {}, { client: 2, openedMs: group.atMs })
    expect(group.counts(1)["session_evicted"]).toBe(1)
    restart(from)
    finish()
    expect([runs.length, gaps()]).toEqual([8, 0])
  })

  it("stops a node from voting for a client that has used its share, but not from learning", () => {
    const { group, runs, submit, finish } = start({ clientsBytesMax: 200_000 })
    submit(12)
    group.callAll("submit", {}, { client: 2, name: "bob" })
    group.settle()
    expect(group.sent(1).map(({ index }) => index)).toEqual([1, 2, 3, 1])
    expect(group.sizes(1)["pendingEffects"]).toBe(6)
    finish()
    expect(runs).toHaveLength(13)
  })

  it("lets a node vote for others although a client also withholds requests from it", () => {
    const { group, submit } = start({ clientsBytesMax: 400_000 })
    submit(12)
    for (let index = 1; index <= 12; index++)
      for (const node of [2, 3]) group.call(node, "submit", {}, { client: 2, name: "ann", index })
    group.later(1)
    group.forgetAnswers()
    group.call(1, "submit", {}, { client: 3, name: "bob" })
    expect(group.sizes(1)["pendingEffects"]).toBe(20)
    expect(group.answers()).toEqual([])
  })

  it.each([false, true])(
    "sees the same certificate after a restart (threshold: %s)",
    (isThreshold) => {
      const seen: Array<unknown> = []
      const agreed = ({ votes }: any) => {
        seen.push([votes.certificate, isThreshold && votes.coin])
        return { effect: () => [] }
      }
      const { name, methods } = define({ agreed })
      const signed = { name, methods: [methods[0]!, { ...methods[1]!, signed: true, isThreshold }] }
      const group = new SteppedGroup(signed, 3, "crash")
      const signature = new Uint8Array(64).fill(2)
      group.call(1, "submit", {})
      group.send(2, 1, "vote", {}, { signature })
      for (const { output } of group.outputs)
        if (output.kind === "combine")
          group.input(1, { kind: "combined", message: output.votes[0]!.message, signature })
      group.restart(
        1,
        group.logs.get(1)!.map((it) => decodeRecord(encodeRecord(it)))
      )
      const [[live], first, second] = seen as Array<any>
      expect(live).toMatchObject(first[0])
      expect(second).toEqual(first)
    }
  )

  it.each(SOURCES)("keeps its call open however far the client advances (%s)", (from) => {
    const { submit, finish, restart, gaps } = start({ windowCalls: 2 }, [[]])
    submit(3)
    submit(1, { down: [1, 2, 3] })
    restart(from)
    finish()
    expect(gaps()).toBe(0)
  })

  it("starts although another client's slow Effects could fill every slot", () => {
    const { group, submit } = start({ handlerRunsMax: 4 })
    submit(6)
    group.callAll("submit", {}, { client: 2, name: "bob" })
    group.later(1)
    const { running } = group.engines.get(1)!.state.pendingEffects
    const clients = Array.from(running.values(), ({ pending }) => pending.entry.client)
    expect(clients).toEqual(["ann", "ann", "bob"])
  })

  it("delays the call's other handlers", () => {
    const rules = [() => ({ effect: () => [] }), ({ reply }: any) => reply({})]
    const group = new SteppedGroup(define({ agreed: rules }), 1, "crash")
    group.callAll("submit", {})
    expect(group.answers()).toEqual([])
    group.endEffect(1)
    expect(group.answers()).toEqual(["1: {}"])
  })

  it("stays pending and names its handler if an upgrade has removed the handler", () => {
    const { group, submit, restart } = start()
    submit()
    group.protocol = define({ heard: () => [] })
    restart("the log")
    expect(group.reports(1).join()).toMatch(/pay\/vote \(agreed.quorum\).*lacks this handler/)
    expect(group.sizes(1)["pendingEffects"]).toBe(1)
  })

  it("is an error that names the alternative in a protocol with state", () => {
    const protocol = define(() => ({ effect: () => [] }), { state: () => ({}) })
    const group = new SteppedGroup(protocol, 1, "crash")
    group.callAll("submit", {})
    expect(group.reports(1).join()).toMatch(/handler_threw .* state machine's "apply"/)
  })
})

describe("a large vote in a Byzantine group", () => {
  const BUDGET = 1_000_000
  const padding = "x".repeat(100_000)
  /** Each node votes for its own request. Node 1 has an Effect that stays pending. */
  const start = (trigger: string, input: Codec = jsonCodec) => {
    const book = ({ self, reply }: any) => (self === 1 ? { effect: () => reply({}) } : reply({}))
    const protocol = makeProtocol("pay", {
      submit: ["multiparty", ({ message, forward }) => forward.vote(message)],
      vote: ["phase", { [trigger]: book }]
    })
    const limits = { clientsBytesMax: 8_000_000, peerVoteBytesMax: BUDGET }
    const methods = protocol.methods.map((it) => (it.call === "phase" ? { ...it, input } : it))
    const group = new SteppedGroup({ ...protocol, methods }, 4, "byzantine", limits)
    const submit = (client: number, count: number, padded: ReadonlyArray<number>) => {
      for (let index = 1; index <= count; index++) {
        const call = { client, name: `${client}`, index, ackedBelow: index }
        for (const node of group.ids)
          group.call(node, "submit", padded.includes(node) ? { padding } : {}, call)
        group.pass(({ from }) => from === 4)
        group.later(1)
      }
    }
    return { group, submit }
  }

  it.each(["agreed", "heard"])("counts against its author, and not the client (%s)", (trigger) => {
    const { group, submit } = start(trigger)
    submit(1, 20, [4])
    expect(group.sent(1)).toHaveLength(20)
    for (const compacts of [false, true]) {
      expect(group.sizes(1)).toMatchObject({ pendingEffects: 20 })
      expect(group.sizes(1)["loggedVoteBytes"]).toBeGreaterThan(padding.length)
      expect(group.sizes(1)["loggedVoteBytes"]).toBeLessThan(0.6 * BUDGET)
      if (compacts) group.compact(1)
      group.outputs.length = 0
      group.restart(1)
    }
    // The second restart has parked the Effects.
    group.later(1_000)
    while (group.endEffect(1)) group.later(1)
    expect(group.sizes(1)).toMatchObject({ pendingEffects: 0, loggedVoteBytes: 0 })
  })

  it("counts with its decoded size", () => {
    const { group, submit } = start("heard", { ...jsonCodec, measure: ({ length }) => length })
    group.settle()
    submit(1, 1, [4])
    expect(group.sizes(1)["loggedVoteBytes"]).toBeGreaterThan(2 * padding.length)
  })

  it("stays in its client's share after a restart", () => {
    const { group, submit } = start("heard")
    submit(1, 20, [4])
    group.restart(1)
    const pending = [...group.engines.get(1)!.state.pendingEffects.byCall.values()]
    const clients = pending.flatMap(({ charges }) => charges.map(({ client }) => client))
    expect(new Set(clients)).toEqual(new Set(["1"]))
  })

  it("counts against the client if the node itself casts it", () => {
    const { group, submit } = start("heard")
    submit(1, 10, [1])
    expect(group.sent(1).length).toBeLessThan(5)
  })

  it("stays at its author's expense if others fill the budget before the quorum", () => {
    const { group, submit } = start("heard")
    for (let index = 1; index <= 5; index++)
      for (const node of [1, 4])
        group.call(node, "submit", node === 4 ? { padding } : {}, { client: 99, name: "99", index })
    group.pass(({ to }) => to === 1)
    for (let client = 1; client <= 11; client++) submit(client, 1, [4])
    submit(99, 20, [])
    expect(group.sent(1)).toHaveLength(31)
    expect(group.sizes(1)["loggedVoteBytes"]).toBeLessThan(1.11 * BUDGET)
  })

  it.each([1, 30])("cannot stop a client whose slow calls are exempt, %d at a time", (count) => {
    const { group } = start("heard")
    for (let first = 1; first <= 60; first += count) {
      const calls = Array.from({ length: count }, (_, i) => ({ client: first + i, name: "ann" }))
      for (const call of calls)
        for (const node of [1, 4]) group.call(node, "submit", node === 4 ? { padding } : {}, call)
      group.later(200)
      for (const call of calls) for (const node of [2, 3]) group.call(node, "submit", {}, call)
      group.later(1)
    }
    expect(group.sent(1)).toHaveLength(60)
    expect(group.sizes(1)["loggedVoteBytes"]).toBeLessThan(8 * BUDGET)
    while (group.endEffect(1)) group.later(1)
    expect(group.ended(1)).toHaveLength(60)
    expect(group.sizes(1)).toMatchObject({ loggedVoteBytes: 0 })
  })

  it("is accepted beyond the budget if a call needs it, although the client has an Effect", () => {
    const { group, submit } = start("heard")
    submit(1, 1, [])
    for (let client = 2; client <= 20; client++) submit(client, 1, [4])
    group.isolate(2)
    const call = { client: 1, name: "1", index: 2, ackedBelow: 2 }
    for (const node of [1, 3, 4]) group.call(node, "submit", node === 4 ? { padding } : {}, call)
    group.later(500)
    expect(group.sizes(1)).toMatchObject({ pendingEffects: 21 })
  })

  it("is dropped at the budget, and requested again once the Effects have ended", () => {
    const { group, submit } = start("heard")
    group.isolate(2)
    submit(1, 8, [4])
    expect(group.sizes(1)["pendingEffects"]).toBeLessThan(6)
    while (group.endEffect(1)) group.later(1_000)
    expect(group.ended(1)).toHaveLength(8)
  })

  it("does not stop a new client after others have filled its author's budget", () => {
    const { group, submit } = start("heard")
    for (let client = 1; client <= 60; client++) submit(client, 1, [4])
    group.later(1_000)
    submit(61, 10, [4])
    expect(group.sent(1)).toHaveLength(70)
  })
})

describe("a node whose call handler fails", () => {
  it.each(SOURCES)("never votes but learns the decision, after a restart from %s", (from) => {
    const { group, runs, submit, finish, restart } = start()
    group.isolate(1)
    submit(1, { down: [1] })
    restart(from)
    group.call(1, "submit", {})
    group.reconnect(1)
    finish()
    group.call(1, "submit", {})
    expect(runs).toEqual(["call 1 with 2,3"])
    expect(group.answers().slice(0, 3)).toEqual(["1: handler_failed", "1: handler_failed", "1: {}"])
  })

  it("learns a decision that only one member of a Byzantine group announces", () => {
    const each = ({ reply }: any) => ({ effect: () => reply({}) })
    const group = new SteppedGroup(define({ each }), 4, "byzantine")
    for (const node of [1, 4]) group.call(node, "submit", { down: [1] })
    group.later(1)
    expect(group.endEffect(1)).toBe(true)
  })

  it("keeps no instance and reports no gap if all nodes fail", () => {
    const { group, submit, gaps } = start({ windowCalls: 2 })
    submit(8, { down: [1, 2, 3] })
    expect([group.sizes(1)["instances"], gaps()]).toEqual([0, 0])
  })

  it("evicts an undecided call once it needs the capacity", () => {
    const { group, submit, gaps } = start({ clientsBytesMax: 10_000 })
    submit(2, { down: [1, 2] })
    group.later(11_000)
    submit()
    group.later(1_100)
    expect([group.ended(1), gaps()]).toEqual([[1], 1])
  })
})

describe("a node that falls behind or gives up", () => {
  it.each(SOURCES)("learns many windows of calls that it missed or failed, from %s", (from) => {
    const { group, runs, submit, finish, restart, gaps } = start({ windowCalls: 2 })
    group.isolate(1)
    group.later(1_000)
    submit(20, {}, [2, 3])
    submit(20, { down: [1] })
    expect(group.sizes(1)["clientBytes"]).toBeGreaterThan(1_000)
    restart(from)
    group.reconnect(1)
    finish()
    expect([runs.length, gaps()]).toEqual([40, 0])
  })

  it("waits for a slow peer's votes, however many later calls it rejects", () => {
    const { group, runs, finish } = start({ windowCalls: 2 })
    for (let index = 1; index <= 30; index++) {
      const [to, down] = index <= 10 ? [[2, 3], []] : [group.ids, group.ids]
      for (const id of to) group.call(id, "submit", { down }, { index, ackedBelow: index })
    }
    finish()
    expect(runs).toHaveLength(10)
  })

  it("forgets the calls that all nodes reject, long before they fill the account", () => {
    const { group, submit } = start({ windowCalls: 2 })
    submit(100, { down: [1, 2, 3] })
    for (let minute = 0; minute < 2; minute++) {
      group.later(61_000)
      submit(1, { down: [1, 2, 3] })
    }
    expect(group.sizes(1)["clientBytes"]).toBeLessThan(1_000)
  })

  it("durably reports a gap once its undecided calls fill the account", () => {
    const limits = { windowCalls: 2, clientsBytesMax: 40_000 }
    const { group, submit, finish, restart, gaps } = start(limits)
    group.isolate(1)
    for (let i = 0; i < 100; i++) {
      submit(1, {}, [2, 3])
      submit(1, { down: [1] })
    }
    restart("a checkpoint")
    group.reconnect(1)
    finish()
    for (const from of SOURCES) restart(from)
    expect(gaps()).toBeGreaterThan(0)
  })

  it("reports a gap if a phase handler throws", () => {
    const group = new SteppedGroup(
      define(() => JSON.parse("")),
      1,
      "crash"
    )
    group.callAll("submit", {})
    expect(group.counts(1)["gap"]).toBe(1)
  })

  it("reports a gap if a quorum function throws on a Byzantine group's last vote", () => {
    const agreed = () => JSON.parse("")
    const group = new SteppedGroup(define({ agreed }), 4, "byzantine")
    for (const node of [1, 2, 3]) group.call(node, "submit", {})
    group.later(1)
    expect(group.engines.get(1)!.status.gaps).toBe(1)
  })

  it.each([0, 3_600_000])(
    "evicts a stuck call with the deadline %i when memory is full",
    (deadlineMs) => {
      const { group, runs, finish, gaps } = start({ clientsBytesMax: 10_000 })
      group.isolate(1)
      group.call(1, "submit", {}, { deadlineMs })
      for (const node of [2, 3]) group.call(node, "submit", {}, { client: 2 })
      group.reconnect(1)
      group.later(13_000)
      finish()
      expect([runs, gaps()]).toEqual([["call 1 with 2,3"], 1])
      expect(group.answers()).toContain("1: outcome_unknown")
    }
  )

  it("interrupts the handler of a call that it evicts when memory is full", () => {
    const protocol = makeProtocol("pay", {
      submit: ["multiparty", () => ({ effect: () => [] })],
      vote: ["phase", () => []]
    })
    const group = new SteppedGroup(protocol, 1, "crash", { clientsBytesMax: 10_000 })
    for (let index = 1; index <= 14; index++) {
      group.call(1, "submit", {}, { index, ackedBelow: index })
      group.later(1_100)
    }
    expect(group.outputs.filter(({ output }) => output.kind === "interrupt")).toHaveLength(1)
  })

  it("misses nothing however many windows it falls behind", () => {
    const { group, runs, submit, finish, gaps } = start({ windowCalls: 2 })
    group.isolate(1)
    submit(20, {}, [2, 3])
    submit()
    group.reconnect(1)
    finish()
    expect([runs.length, gaps()]).toEqual([21, 0])
  })

  it("learns the calls of a client that has left, although its session table is full", () => {
    const { group, runs, submit, finish } = start({ sessionsMax: 1 })
    submit()
    finish()
    group.later(11_000)
    for (const node of [2, 3]) group.call(node, "submit", {}, { client: 2, openedMs: group.atMs })
    finish()
    expect(runs).toHaveLength(2)
  })
})

describe("a node that has evicted a session", () => {
  it.each([
    ["no gap for a lagging peer's vote in a call that it has finished", 1, 0],
    ["a gap for a vote in a call that it has never seen", 2, 1]
  ])("reports %s", (_, index, expected) => {
    const { group, submit, finish, gaps } = start({ sessionsMax: 1 })
    group.isolate(3)
    submit(1, {}, [1, 2])
    finish()
    group.later(11_000)
    group.call(1, "submit", {}, { client: 2, openedMs: group.atMs })
    expect([group.counts(1)["session_evicted"], gaps()]).toEqual([1, 0])
    group.call(3, "submit", {}, { index })
    group.link(1, 3)
    group.later(1)
    expect([group.counts(1)["expired_message"], gaps()]).toEqual([1, expected])
  })
})

describe("votes.waited", () => {
  const heard = ({ votes, wait, reply }: any) =>
    votes.all.length < 5 && !votes.waited(200)
      ? wait
      : { effect: () => reply({ count: votes.all.length, isLate: votes.waited(200) }) }

  it.each([
    [[4], 200, '1: {"count":4,"isLate":true}'],
    [[4, 5], 100, '1: {"count":5,"isLate":false}']
  ])("ends a wait with the further votes %j after %i ms", (further, expectedMs, answer) => {
    const group = new SteppedGroup(define({ heard }), 5, "crash")
    const { atMs } = group
    for (const node of [1, 2, 3]) group.call(node, "submit", {})
    group.settle()
    group.later(99)
    for (const node of further) group.call(node, "submit", {})
    while (!group.endEffect(1) && group.atMs < atMs + 1_000) group.later(1)
    expect([group.atMs - atMs, group.answers()]).toEqual([expectedMs, [answer]])
  })
})
