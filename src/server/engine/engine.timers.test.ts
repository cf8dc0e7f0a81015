import { describe, expect, it } from "vitest"
import {
  jsonCodec,
  type Methods,
  makeProtocol,
  makeRequest
} from "../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../test/support/stepped/steppedGroup.ts"
import type { StatefulSpec } from "./types/protocol.ts"
import { runLaneHook } from "./voting/steps.ts"

const seen = (nodes: SteppedGroup): ReadonlyArray<string> =>
  nodes.outputs.flatMap(({ from, output }) =>
    output.kind === "store"
      ? output.record.entries.flatMap((e) =>
          e.kind === "stored" ? [`${from}: ${jsonCodec.decode(e.body)["saw" as never]}`] : []
        )
      : []
  )
const reports = (nodes: SteppedGroup): ReadonlyArray<string> =>
  nodes.outputs.flatMap(({ output }) => (output.kind === "report" ? [output.detail] : []))

const beat: Methods = {
  ask: ["multiparty", ({ message, setTimer }) => setTimer(message.timer, message.ms)],
  beat: [
    "phase",
    {
      lane: "beats",
      index: (m) => m.n,
      each: ({ message, author, persist }) => persist({ saw: `beat ${message.n} of ${author}` })
    }
  ]
}
const stateful: StatefulSpec = {
  state: () => ({}),
  record: jsonCodec,
  evolve: () => {},
  lanes: { beats: { window: 8 } },
  timers: {
    a: ({ persist }) => persist({ saw: "a" }),
    b: ({ persist, setTimer }) => [persist({ saw: "b" }), setTimer("a", 1_000)],
    again: ({ persist, setTimer }) => [persist({ saw: "again" }), setTimer("again", 0)],
    forwards: ({ forward, self }) => forward.beat({ n: self })
  }
}
const makeTimerRequest = (index: number, timer: string, ms: number, more = {}) =>
  makeRequest("t", "ask", { timer, ms, ...more }, { index })

const makeSingleNode = (overrides: StatefulSpec = {}): SteppedGroup =>
  new SteppedGroup(makeProtocol("t", beat, { ...stateful, ...overrides }), 1, "crash")
const turn = (nodes: SteppedGroup, afterMs: number): void => {
  nodes.atMs += afterMs
  nodes.input(1, { kind: "turnEnd" })
}

describe("timers", () => {
  it("fire once, at the end of the first turn in which they are due", () => {
    const nodes = makeSingleNode()
    nodes.call(1, makeTimerRequest(1, "a", 100))
    expect(nodes.engines.get(1)!.dueMs).toBe(2_100)
    turn(nodes, 99)
    expect(seen(nodes)).toEqual([])
    turn(nodes, 1)
    turn(nodes, 100)
    expect(seen(nodes)).toEqual(["1: a"])
    expect(nodes.engines.get(1)!.dueMs).toBeUndefined()
  })

  it("receive the argument from the most recent setTimer", () => {
    const timers = { a: ({ argument, persist }: any) => persist({ saw: argument }) }
    const nodes = makeSingleNode({
      timers,
      onStart: ({ setTimer }) => [setTimer("a", 10, "early"), setTimer("a", 20, "late")]
    })
    turn(nodes, 20)
    expect(seen(nodes)).toEqual(["1: late"])
  })

  it("fire once, at the new time, when they are set again", () => {
    const nodes = makeSingleNode()
    nodes.call(1, makeTimerRequest(1, "a", 100))
    nodes.call(1, makeTimerRequest(2, "a", 300))
    turn(nodes, 200)
    expect(seen(nodes)).toEqual([])
    turn(nodes, 1_000)
    expect(seen(nodes)).toEqual(["1: a"])
  })

  it("fire earliest first, and do not fire if an earlier timer postpones them", () => {
    const nodes = makeSingleNode()
    nodes.call(1, makeTimerRequest(1, "a", 20))
    nodes.call(1, makeTimerRequest(2, "b", 10))
    expect(nodes.engines.get(1)!.dueMs).toBe(2_010)
    turn(nodes, 30)
    expect(seen(nodes)).toEqual(["1: b"])
  })

  it("fire once per turn when they reset themselves with zero delay", () => {
    const nodes = makeSingleNode()
    nodes.call(1, makeTimerRequest(1, "again", 0))
    for (let i = 0; i < 3; i++) turn(nodes, 0)
    expect(seen(nodes)).toEqual(["1: again", "1: again", "1: again"])
  })

  it("can forward a message that opens an instance on every node", () => {
    const nodes = new SteppedGroup(makeProtocol("t", beat, stateful), 3, "crash")
    nodes.call(2, makeTimerRequest(1, "forwards", 5))
    nodes.atMs += 5
    nodes.settle()
    expect([...seen(nodes)].sort()).toEqual([1, 2, 3].map((n) => `${n}: beat 2 of 2`))
  })

  it("do not survive a restart", () => {
    const nodes = makeSingleNode()
    nodes.call(1, makeTimerRequest(1, "a", 100))
    nodes.boot(1)
    turn(nodes, 1_000)
    expect(seen(nodes)).toEqual([])
  })

  it.each([
    [makeTimerRequest(1, "c", 1), 't/ask set timer "c", which is not declared in "timers"'],
    [
      makeTimerRequest(1, "a", -1),
      't/ask set timer "a" with invalid delay -1: expected 0 or more milliseconds'
    ],
    [
      makeTimerRequest(1, "a", null as never),
      't/ask set timer "a" with invalid delay null: expected 0 or more milliseconds'
    ]
  ])("report an undeclared timer or an invalid delay as a handler error", (wrong, message) => {
    const nodes = makeSingleNode()
    nodes.call(1, wrong)
    expect(reports(nodes)).toEqual([message])
    expect(nodes.engines.get(1)!.dueMs).toBeUndefined()
  })
})

describe("hooks", () => {
  it("run onStart after each start, once the WAL has been replayed", () => {
    const nodes = makeSingleNode({ onStart: ({ setTimer }) => setTimer("a", 50) })
    turn(nodes, 50)
    nodes.boot(1)
    turn(nodes, 50)
    expect(seen(nodes)).toEqual(["1: a", "1: a"])
  })

  it("run onTurnEnd once after each turn in which a handler or timer ran", () => {
    const nodes = makeSingleNode({ onTurnEnd: ({ persist }) => persist({ saw: "turn" }) })
    turn(nodes, 0)
    for (const index of [1, 2, 3]) nodes.call(1, makeTimerRequest(index, "a", 5))
    turn(nodes, 0)
    turn(nodes, 1)
    expect(seen(nodes)).toEqual(["1: turn"])
    turn(nodes, 4)
    turn(nodes, 9)
    expect(seen(nodes)).toEqual(["1: turn", "1: a", "1: turn"])
  })

  it("run onLagging and onSnapshotInstalled on the protocol that declares the lane", () => {
    const nodes = makeSingleNode({
      onLagging: ({ lane, lowWatermark, persist }) =>
        persist({ saw: `lagging ${lane} ${lowWatermark}` }),
      onSnapshotInstalled: ({ lane, index, persist }) =>
        persist({ saw: `installed ${lane} ${index}` })
    })
    const { state } = nodes.engines.get(1)!
    runLaneHook(state, "onLagging", "beats", { lowWatermark: 7 })
    runLaneHook(state, "onLagging", "others", { lowWatermark: 7 })
    runLaneHook(state, "onSnapshotInstalled", "beats", { index: 9 })
    turn(nodes, 0)
    expect(seen(nodes)).toEqual(["1: lagging beats 7", "1: installed beats 9"])
  })

  it("report an exception under the hook's name without affecting other hooks", () => {
    const broken = (): never => {
      throw new Error("oh")
    }
    const nodes = makeSingleNode({ onStart: broken, timers: { ...stateful.timers, b: broken } })
    nodes.call(1, makeTimerRequest(1, "b", 1))
    nodes.call(1, makeTimerRequest(2, "a", 1))
    turn(nodes, 1)
    expect(reports(nodes)).toEqual([
      "t hook onStart threw: Error: oh",
      "t timer b threw: Error: oh"
    ])
    expect(seen(nodes)).toEqual(["1: a"])
  })

  it("retry a timer whose handler threw after the same delay", () => {
    const fails = ({ state, persist }: any) => {
      if (state.calm !== true) throw new Error("oh")
      return persist({ saw: "b" })
    }
    const evolve = (state: any, { calm }: any) => void (state.calm ||= calm)
    const nodes = makeSingleNode({
      evolve,
      timers: { ...stateful.timers, b: fails, calm: ({ persist }: any) => persist({ calm: true }) }
    })
    nodes.call(1, makeTimerRequest(1, "b", 100))
    nodes.call(1, makeTimerRequest(2, "calm", 150))
    for (const afterMs of [100, 50, 49]) turn(nodes, afterMs)
    expect(seen(nodes)).toHaveLength(1)
    turn(nodes, 1)
    expect(seen(nodes)).toEqual(["1: undefined", "1: b"])
    turn(nodes, 500)
    expect(seen(nodes)).toHaveLength(2)
  })

  it("report an error when they forward to a phase that has no lane", () => {
    const nodes = new SteppedGroup(
      makeProtocol(
        "t",
        { go: ["multiparty", () => []], ping: ["phase", () => []] },
        {
          onStart: ({ forward }) => forward.ping({})
        }
      ),
      1,
      "crash"
    )
    expect(reports(nodes)).toEqual([
      't hook onStart forwarded to ping outside a client call; declare a "lane" for that phase'
    ])
  })
})
