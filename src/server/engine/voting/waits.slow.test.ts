/** A rule that returns `wait` runs again when something that it read changes. */
import { describe, expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest,
  makeSession
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { encodeLane } from "../../../wire/messages/laneKey.ts"
import type { PhaseSpec, StatefulSpec } from "../types/protocol.ts"

let runs = 0
let calls = 0
/**
 * Builds a protocol with slots and views, in which a vote can wait until the node reaches its view.
 */
const views = (vote: PhaseSpec, stateful: StatefulSpec = {}) =>
  makeProtocol(
    "views",
    {
      change: ["multiparty", ({ message, persist, reply }) => [persist(message), reply({})]],
      propose: ["multiparty", ({ message, forward }) => forward.vote(message)],
      tell: ["multiparty", ({ message, forward }) => forward.other(message)],
      open: ["multiparty", ({ wait }) => wait],
      refuse: ["multiparty", ({ fail }) => fail("invalid_argument", "no")],
      vote: ["phase", { lane: "slots", index: (m) => m.slot, ...vote }],
      other: ["phase", { lane: "slots", index: (m) => m.slot, each: () => [] }]
    },
    {
      state: () => ({ view: 0, other: 0 }),
      record: jsonCodec,
      evolve: (state, record) => void Object.assign(state, record),
      lanes: { slots: { window: 64 } },
      stateMachine: { command: jsonCodec, initial: () => ({}), apply: () => undefined },
      ...stateful
    }
  )
const inView: PhaseSpec["each"] = ({ votes, state, apply, wait }) => {
  runs++
  return votes.value.view > state.view ? wait : apply(votes.value)
}
/** Waits until the state field that the vote names reaches 10. */
const untilTen: PhaseSpec["each"] = ({ message, state, wait }) => {
  runs++
  return state[message.field] < 10 ? wait : []
}
const makeGroup = (vote: PhaseSpec, members = 3, stateful?: StatefulSpec) => {
  runs = calls = 0
  return new SteppedGroup(views(vote, stateful), members, "crash")
}
const call = (method: string, message: object) =>
  makeRequest("views", method, message, { index: ++calls })
const propose = (slot: number, view: number) => call("propose", { slot, view })
const decided = (nodes: SteppedGroup, id = 1) => nodes.decided(id).map(({ index }) => index)
const waiting = (nodes: SteppedGroup, id = 1) => nodes.engines.get(id)!.status.size()["waits"]
const change = (nodes: SteppedGroup, record: object) => {
  nodes.call(1, call("change", record))
  nodes.settle()
}

describe("a rule that waits", () => {
  it("reruns in slot order only when a field that it read changes, and fires once", () => {
    const nodes = makeGroup({ agreed: { oneCorrect: inView } })
    for (const slot of [3, 1]) nodes.call(2, propose(slot, 1))
    nodes.settle()
    expect([decided(nodes), waiting(nodes)]).toEqual([[], 2])
    runs = 0
    change(nodes, { other: 1 })
    change(nodes, { view: 0 })
    expect([runs, decided(nodes)]).toEqual([0, []])
    change(nodes, { view: 1 })
    expect([runs, decided(nodes), waiting(nodes)]).toEqual([2, [1, 3], 0])
  })

  it("reruns when evolve modifies an object inside a field that it read", () => {
    const each: PhaseSpec["each"] = ({ message, state, apply, wait }) =>
      state.names.has("late") ? apply(message) : wait
    const nodes = makeGroup({ each }, 3, {
      state: () => ({ names: new Set() }),
      evolve: (state, { name }) => void state.names.add(name)
    })
    nodes.call(2, propose(1, 0))
    nodes.settle()
    change(nodes, { name: "late" })
    expect(decided(nodes)).toEqual([1])
  })

  it("reruns once per change while another handler waits for a different field", () => {
    const nodes = makeGroup({ each: untilTen })
    for (const [at, field] of ["view", "other"].entries())
      nodes.call(2, call("propose", { slot: at + 1, field }))
    nodes.settle()
    runs = 0
    change(nodes, { view: 1 })
    expect([runs, waiting(nodes)]).toEqual([1, 2])
  })

  it("reruns in round order, whatever the order in which the votes arrived", () => {
    const rounds: Array<number> = []
    const each: PhaseSpec["each"] = ({ message, state, wait }) => {
      if (state.view === 0) return wait
      rounds.push(message.round)
      return []
    }
    const nodes = makeGroup({ each, round: (m) => m.round }, 3, {
      lanes: { slots: { window: 64, rounds: 8 } }
    })
    for (const round of [3, 1, 2])
      nodes.send(2, 1, "vote", { slot: 1, round }, { lane: "slots", round })
    change(nodes, { view: 1 })
    expect(rounds).toEqual([1, 2, 3])
  })

  it("reruns when the state is a Map and changes", () => {
    const each: PhaseSpec["each"] = ({ message, state, apply, wait }) =>
      state.has("late") ? apply(message) : wait
    const nodes = makeGroup({ each }, 3, {
      state: () => new Map(),
      evolve: (state, { name }) => state.set(name, 1)
    })
    nodes.call(2, propose(1, 0))
    nodes.settle()
    change(nodes, { name: "late" })
    expect(decided(nodes)).toEqual([1])
  })

  it.each<[string, (it: any) => boolean, ReturnType<typeof call>]>([
    ["a lane", ({ lanes }) => lanes.slots.next > 9, call("propose", { slot: 9, view: 1 })],
    ["a call", ({ calls }) => calls.count > 0, call("open", {})],
    [
      "a call that fails at once",
      ({ calls }) => calls.hasSeen({ session: encodeLane(makeSession(1)), index: 7 }),
      makeRequest("views", "refuse", {}, { index: 7 })
    ],
    ["another phase", ({ seen }) => seen("other").message, call("tell", { slot: 1 })],
    ["another phase's list", ({ seen }) => seen("other").all.length > 0, call("tell", { slot: 1 })],
    [
      "another phase's votes for a value",
      ({ seen }) => seen("other").for({ slot: 1 }).matching.length > 0,
      call("tell", { slot: 1 })
    ]
  ])("reruns after a change to %s", (_, isReady, news) => {
    const nodes = makeGroup({
      each: (it) => (it.message.view === 0 && isReady(it) ? it.apply(it.message) : it.wait)
    })
    nodes.call(2, propose(1, 0))
    nodes.settle()
    expect(decided(nodes)).toEqual([])
    nodes.call(1, news)
    nodes.settle()
    expect(decided(nodes)).toEqual([1])
  })

  it.each<[string, (context: any) => boolean]>([
    ["votes.agreed", ({ votes, system }) => votes.agreed(system.all)],
    ["votes.count", ({ votes }) => votes.count === 3],
    ["votes.all", ({ votes }) => votes.all.length === 3],
    ["votes.matching", ({ votes }) => votes.matching.length === 3],
    ["votes.for", ({ votes, message }) => votes.for(message).count === 3]
  ])("reruns an each handler, once per message, when %s changes", (_, isComplete) => {
    const authors: Array<number> = []
    const nodes = makeGroup({
      each: (it) => {
        if (!isComplete(it)) return it.wait
        if (it.self === 1) authors.push(it.author)
        return []
      }
    })
    for (const id of [1, 2, 3]) {
      nodes.call(id, propose(1, 0))
      nodes.settle()
    }
    expect([authors.sort(), waiting(nodes)]).toEqual([[1, 2, 3], 0])
  })

  it("is discarded when its slot finishes", () => {
    const nodes = makeGroup({ each: [inView, ({ message, apply }) => apply(message)] }, 2)
    nodes.call(2, propose(1, 5))
    nodes.settle()
    expect(decided(nodes)).toEqual([1])
    runs = 0
    change(nodes, { view: 5 })
    expect([runs, waiting(nodes)]).toEqual([0, 0])
  })

  it("is discarded after its slot finishes, even if the field that it read never changes", () => {
    const finishFirst: PhaseSpec["each"] = ({ message, apply }) =>
      message.slot === 1 ? apply(message) : []
    const nodes = makeGroup({ each: [untilTen, finishFirst] }, 2)
    for (const [at, field] of ["view", "other"].entries())
      nodes.call(2, call("propose", { slot: at + 1, field }))
    nodes.settle()
    change(nodes, { other: 1 })
    expect([decided(nodes), waiting(nodes)]).toEqual([[1], 1])
  })

  it("waits again after a restart, including on the node's own message", () => {
    const nodes = makeGroup({ each: inView }, 3)
    nodes.call(1, propose(1, 1))
    nodes.call(2, propose(2, 1))
    nodes.settle()
    nodes.boot(1)
    expect(waiting(nodes)).toBe(1)
    for (const id of [2, 3]) nodes.link(1, id)
    nodes.settle()
    expect(waiting(nodes)).toBe(2)
    change(nodes, { view: 1 })
    expect(decided(nodes)).toEqual([1, 2])
  })
})

it("an agreed rule that threw on one vote runs again on the next vote", () => {
  const agreed: PhaseSpec["agreed"] = ({ votes, apply }) => {
    if (votes.message.bad) throw new Error("bad")
    return apply({ slot: votes.message.slot })
  }
  const spec = views({ agreeOn: (m) => m.view, agreed: { oneCorrect: agreed } })
  calls = 0
  const nodes = new SteppedGroup(spec, 4, "byzantine")
  // Two votes trigger the rule. The second vote comes from a Byzantine node.
  nodes.call(2, call("propose", { slot: 1, view: 0 }))
  nodes.settle()
  nodes.call(3, call("propose", { slot: 1, view: 0, bad: true }))
  nodes.settle()
  expect(decided(nodes)).toEqual([])
  nodes.call(4, call("propose", { slot: 1, view: 0 }))
  nodes.settle()
  expect(decided(nodes)).toEqual([1])
})

it("P15: a handler that forwards to itself endlessly poisons only its own instance", () => {
  const spec = makeProtocol(
    "climb",
    {
      ask: ["multiparty", ({ message, forward, reply }) => [forward.vote(message), reply({})]],
      vote: [
        "phase",
        {
          lane: "views",
          index: () => 1,
          round: (m: { round: number }) => m.round,
          each: ({ message, forward }) => forward.vote({ round: message.round + 1 })
        }
      ]
    },
    { lanes: { views: { rounds: "latest" } } }
  )
  const nodes = new SteppedGroup(spec, 1, "crash")
  nodes.call(1, makeRequest("climb", "ask", { round: 1 }))
  expect(nodes.engines.get(1)!.status.counters["handler_threw"]).toBe(1)
  expect(nodes.answers()).toEqual(["1: {}"])
})

it("an unknown quorum name is rejected at startup", () => {
  expect(() => makeGroup({ agreed: { oneCorect: inView } })).toThrow(
    /unknown quorum "oneCorect" in \S+; expected one of quorum, oneCorrect, blocking, all/
  )
})
