import { describe, expect, it } from "vitest"
import { ask, formatLedger, makeLedger, put } from "../../../../test/support/protocols/ledger.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import type { StatefulSpec } from "../types/protocol.ts"

/** Pairs of an index and its value. A `null` index stands for the handler's own index. */
type Decisions = ReadonlyArray<readonly [index: number | null, value: string]>

const applyAll = ({ apply }: any, decisions: Decisions) =>
  decisions.map(([index, value]) => apply({ value }, index === null ? {} : { index }))

const start = (stateful: Partial<StatefulSpec> = {}) => {
  const script = (context: any) => applyAll(context, context.message.decisions)
  return new SteppedGroup(makeLedger(script, {}, stateful), 1, "crash")
}
const getLedger = (nodes: SteppedGroup) => formatLedger(nodes.application(1))
const getHalts = (nodes: SteppedGroup) =>
  nodes.outputs.flatMap(({ output }) => (output.kind === "halt" ? [output.reason] : []))

// biome-ignore format: one list of decisions
const OUT_OF_ORDER: Decisions = [[3, "c"], [1, "a"], [2, "b"]]

describe("apply with an index", () => {
  it("decides several indexes in one step of a phase handler", () => {
    const nodes = start()
    // biome-ignore format: one list of decisions
    nodes.call(1, put(1, { slot: 3, decisions: [[null, "c"], [2, "b"], [1, "a"]] }))
    expect(getLedger(nodes)).toBe("abc")
  })

  it("decides from a request handler", () => {
    const nodes = start()
    nodes.call(1, ask(1, { decisions: OUT_OF_ORDER }))
    expect(getLedger(nodes)).toBe("abc")
  })

  it("decides from a hook and from a timer", () => {
    const nodes = start({
      onStart: (context: any) => [...applyAll(context, [[2, "b"]]), context.setTimer("fill", 10)],
      timers: { fill: (context: any) => applyAll(context, [[1, "a"]]) }
    })
    expect(getLedger(nodes)).toBe("")
    nodes.wait(1, 10)
    expect(getLedger(nodes)).toBe("ab")
  })

  it("runs onTurnEnd again after its decisions have moved the window", () => {
    const onTurnEnd = ({ lanes: { slots }, apply }: any) =>
      slots.applied < 3 ? apply({ value: "x" }, { index: slots.applied + 1 }) : []
    const nodes = start({ onTurnEnd })
    nodes.call(1, ask(1, { decisions: [] }))
    for (let turn = 0; turn < 3; turn++) nodes.wait(1, 1)
    expect(getLedger(nodes)).toBe("xxx")
  })

  it("ends the instance at that index, even if no message has opened it", () => {
    const nodes = start()
    nodes.call(1, ask(1, { decisions: [[2, "b"]] }))
    nodes.call(1, put(1, { slot: 2, decisions: [[1, "from an ended instance"]] }))
    expect(nodes.decided(1).map(({ index }) => index)).toEqual([2])
  })

  it.each(["WAL", "checkpoint"])("restores decisions above a gap from the %s", (source) => {
    const nodes = start()
    nodes.call(1, ask(1, { decisions: OUT_OF_ORDER.slice(0, 2) }))
    if (source === "checkpoint") nodes.compact(1)
    nodes.boot(1)
    expect(getLedger(nodes)).toBe("a")
    nodes.call(1, ask(2, { decisions: [[2, "b"]] }))
    expect(getLedger(nodes)).toBe("abc")
  })

  it("ignores a repeated decision, and halts the node on a conflicting decision", () => {
    const nodes = start()
    for (const call of [1, 2]) nodes.call(1, ask(call, { decisions: [[2, "b"]] }))
    expect(nodes.decided(1)).toHaveLength(1)
    expect(getHalts(nodes)).toEqual([])
    nodes.call(1, ask(3, { decisions: [[2, "other"]] }))
    expect(getHalts(nodes)).toEqual([
      "safety violation: conflicting commands were decided at slots/2"
    ])
  })

  const TWICE = "twice in one step; to apply several commands, pass a list to one apply"
  const BEYOND = 'which is beyond the window of lane "slots" (last: 8)'
  // biome-ignore format: one case per line
  it.each<[Decisions, string]>([
    [[[1, "a"], [9, "b"]], `applied at index 9, ${BEYOND}`],
    [[[1, "a"], [0, "b"]], "applied at invalid index 0: expected an integer of at least 1"],
    [[[1, "a"], [1.5, "b"]], "applied at invalid index 1.5: expected an integer of at least 1"],
    [[[1, "a"], [1, "a"]], `decided index 1 ${TWICE}`],
    [[[null, "a"], [2, "b"]], `decided index 2 ${TWICE}`]
  ])("executes no directive of the invalid step %j", (decisions, error) => {
    const nodes = start()
    nodes.call(1, put(1, { slot: 2, decisions }))
    expect(nodes.reports(1)).toEqual([expect.stringContaining(`ledger/slot ${error}`)])
    expect(nodes.decided(1)).toEqual([])
  })

  it("makes the client retry if a request handler applies beyond the window", () => {
    const nodes = start()
    nodes.call(1, ask(1, { decisions: [[9, "a"]] }))
    expect(nodes.answers()).toEqual(["1: resource_exhausted"])
  })
})
