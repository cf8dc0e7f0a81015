import { Effect } from "effect"
import { describe, expect, it } from "vitest"
import { makeCounter } from "../../../../test/support/protocols/counter.ts"
import {
  getDecisions,
  type Ledger,
  makeLedger,
  type Put,
  put,
  write
} from "../../../../test/support/protocols/ledger.ts"
import { makeRequest } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { encodeCalls, simulate } from "../../../testing/internal.ts"

const add = (index: number, by = 1) => makeRequest("ctr", "add", { by }, { index })

/** Builds a counter whose state machine returns an Effect for each command. */
const makeSlowCounter = (window: number) => {
  const counter = makeCounter(window)
  const { apply } = counter.stateful!.stateMachine!
  const slow: typeof apply = (_, command, context) => ({
    effect: () => (state: unknown) => apply(state, command, context)
  })
  const stateMachine = { ...counter.stateful!.stateMachine!, apply: slow }
  return { ...counter, stateful: { ...counter.stateful!, stateMachine } }
}

describe("an asynchronous state machine", () => {
  it("P14: delays voting only once it lags by applyAheadMax", () => {
    const nodes = new SteppedGroup(makeSlowCounter(4), 3, "crash", { applyAheadMax: 8 })
    for (let index = 1; index <= 40; index++) {
      nodes.call(1, add(index))
      nodes.settle()
      while (nodes.endEffect(1)) nodes.settle()
    }
    // Node 1 needs a second vote. Its peers vote on `applyAheadMax` slots plus one window.
    const last = 8 + 4
    expect(nodes.answers().filter((a) => a.includes("total"))).toHaveLength(last)
    for (const id of [2, 3]) expect(getDecisions(nodes, id)).toHaveLength(last)
    expect(nodes.answers()).toContain("1: resource_exhausted")
  })

  it("applies every command once and in order when it catches up", () => {
    const nodes = new SteppedGroup(makeSlowCounter(4), 3, "crash", { applyAheadMax: 8 })
    for (let index = 1; index <= 40; index++) {
      nodes.call(1, add(index))
      nodes.settle()
      for (const id of [1, 2]) while (nodes.endEffect(id)) nodes.settle()
    }
    expect(getDecisions(nodes, 3)).toHaveLength(12)
    while (nodes.endEffect(3)) nodes.settle()
    expect(getDecisions(nodes, 3)).toHaveLength(40)
    const totals = (id: number) =>
      nodes.replies.flatMap(({ from, reply }) =>
        from === id ? [String.fromCharCode(...reply.body)] : []
      )
    expect(totals(1)).toEqual(Array.from({ length: 40 }, (_, i) => `{"total":${i + 1}}`))
  })

  it("preserves all guarantees under node crashes, link failures and client failures", () => {
    const counter = makeCounter(4)
    const { apply } = counter.stateful!.stateMachine!
    const slow: typeof apply = (_, command, context) =>
      Effect.sync(() => (state: unknown) => apply(state, command, context))
    const stateMachine = { ...counter.stateful!.stateMachine!, apply: slow }
    const spec = { ...counter, stateful: { ...counter.stateful!, stateMachine } }
    const choices = encodeCalls(spec, { add: [{ by: 1 }, { by: 2 }] })
    const guarantees = { totality: true, quorums: true }
    const group = {
      nodes: 3,
      byzantine: 0,
      model: "crash",
      faults: "all",
      crash: true,
      leader: 1
    } as const
    for (let seed = 1; seed <= 5; seed++) {
      const run = simulate({ spec, choices, guarantees, ...group, seed })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
    }
  })

  it("reruns an unfinished Effect after a restart", () => {
    const nodes = new SteppedGroup(makeSlowCounter(4), 1, "crash")
    for (const index of [1, 2]) nodes.call(1, add(index))
    expect(nodes.endEffect(1)).toBe(true)
    nodes.outputs.length = 0
    nodes.boot(1)
    nodes.call(1, add(2))
    while (nodes.endEffect(1));
    expect(nodes.answers()).toEqual(['1: {"total":1}', '1: {"total":2}'])
  })

  it.each([
    ["that fails", () => ({ failure: "no" }), "Error: no"],
    [
      "that does not return a function",
      () => ({ total: 1 }),
      "Error: a command's Effect must succeed with a function"
    ]
  ])("halts the node on an Effect %s", (_, effect, what) => {
    const nodes = new SteppedGroup(makeLedger(applyHere, { apply: () => ({ effect }) }), 1, "crash")
    nodes.call(1, put(1, { slot: 1, values: ["a"] }))
    nodes.endEffect(1)
    expect(halts(nodes)).toMatchObject([expect.stringContaining(`threw at slots/1: ${what}`)])
  })
})

/** Decides the batch of values in the message. */
const applyHere = ({ message, apply }: any) =>
  apply(
    message.values.map((value: string, at: number) => ({
      command: { value },
      call: { session: message.session, index: message.call + at, method: "put" }
    }))
  )
const halts = (nodes: SteppedGroup) =>
  nodes.outputs.flatMap(({ output }) => (output.kind === "halt" ? [output.reason] : []))

describe("a batch of commands", () => {
  it("is logged as one decision, and each result answers its own call", () => {
    const nodes = new SteppedGroup(makeLedger(applyHere), 1, "crash")
    nodes.call(1, put(3, { slot: 2, values: ["d"] }))
    nodes.call(1, put(1, { slot: 1, values: ["a", "b"] }))
    expect(nodes.answers()).toEqual(['1: {"before":""}', '1: {"before":"b"}'])
    expect(getDecisions(nodes, 1).map(({ index, items }) => [index, items.length])).toEqual([
      [2, 1],
      [1, 2]
    ])
    nodes.call(1, put(2, { slot: 3, values: [] }))
    expect(nodes.answers().at(1)).toBe('1: {"before":"a"}')
  })

  it("fills a gap as a no-op if it is empty", () => {
    const nodes = new SteppedGroup(makeLedger(applyHere), 1, "crash")
    nodes.call(1, put(1, { slot: 2, values: ["a"] }))
    expect(nodes.answers()).toEqual([])
    nodes.call(1, put(2, { slot: 1, values: [] }))
    expect(nodes.answers()).toEqual(['1: {"before":""}'])
  })

  it("runs sequentially if each command returns an Effect", () => {
    const ran: Array<string> = []
    const apply = (_: Ledger, { value }: Put) => ({
      effect: () => {
        ran.push(value)
        return (state: Ledger) => write(state, value)
      }
    })
    const nodes = new SteppedGroup(makeLedger(applyHere, { apply }), 1, "crash")
    nodes.call(1, put(1, { slot: 1, values: ["a", "b"] }))
    while (nodes.endEffect(1));
    expect(ran).toEqual(["a", "b"])
    nodes.call(1, put(2, { slot: 2, values: [] }))
    expect(nodes.answers()).toEqual(['1: {"before":""}', '1: {"before":"a"}'])
  })

  it("accepts encoded commands and continues after a command that fails to decode", () => {
    const encoded = ({ message, apply }: any) => {
      const call = { session: message.session, method: "put" }
      const command = (text: string) => new TextEncoder().encode(text)
      return apply([
        { command: command("no JSON"), call: { ...call, index: 1 } },
        { command: command('{"value":"a"}'), call: { ...call, index: 2 } }
      ])
    }
    const nodes = new SteppedGroup(makeLedger(encoded), 1, "crash")
    nodes.call(1, put(2, { slot: 1 }))
    nodes.call(1, put(1, { slot: 2 }))
    expect(nodes.answers()).toEqual(["1: malformed", '1: {"before":""}'])
    expect(halts(nodes)).toEqual([])
  })

  it("halts the node if a different batch was already decided at its index", () => {
    const lanes = { slots: { window: 8, rounds: 4, manualWatermark: true } } as const
    const nodes = new SteppedGroup(makeLedger(applyHere, {}, { lanes }), 1, "crash")
    nodes.call(1, put(1, { slot: 2, values: ["a"] }))
    nodes.call(1, put(2, { slot: 2, values: ["b"], round: 1 }))
    expect(halts(nodes)).toEqual(["safety violation: conflicting commands were decided at slots/2"])
  })

  it("may exceed the size of a message, and survives a restart", () => {
    const values = Array.from({ length: 5_000 }, () => "abc")
    const spec = makeLedger(({ apply }) => apply(values.map((value) => ({ command: { value } }))))
    const nodes = new SteppedGroup(spec, 1, "crash", { bodyBytesMax: 4_096 })
    nodes.call(1, put(1, { slot: 1 }))
    nodes.boot(1)
    expect(nodes.application<Ledger>(1).size).toBe(5_000)
  })
})
