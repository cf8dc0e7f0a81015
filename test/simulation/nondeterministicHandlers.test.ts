import { describe, expect, it } from "vitest"
import { withDeterminismCheck } from "../../src/server/engine/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import { simulate } from "../../src/testing/internal.ts"
import { bracha, jsonCodec, makeProtocol, makeRequest } from "../support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../support/stepped/steppedGroup.ts"

const withCheck = (spec: ProtocolSpec) => withDeterminismCheck(spec, () => false)

let drawn = 0
const draw = () => ++drawn
const spec = (handler: (context: any) => unknown, stateful = {}) =>
  makeProtocol(
    "odd",
    {
      ask: ["multiparty", ({ message, forward }) => forward.vote(message)],
      vote: ["phase", handler]
    },
    stateful
  )
const poisoned = (handler: (context: any) => unknown, stateful = {}) => {
  const nodes = new SteppedGroup(withCheck(spec(handler, stateful)), 1, "crash")
  nodes.call(1, makeRequest("odd", "ask", { text: "a" }))
  return nodes.outputs.flatMap(({ output }) =>
    output.kind === "report" && output.type !== "gap" ? [output.detail] : []
  )
}
const REPORT = [
  "odd/vote is not deterministic: it returned different directives for the same input"
]

describe("withDeterminismCheck on a nondeterministic handler", () => {
  it.each<[string, (context: any) => unknown]>([
    ["an external random number", ({ reply }) => reply({ n: draw() })],
    ["bytes", ({ reply }) => reply({ b: Uint8Array.of(draw()) })],
    ["a list", ({ wait }) => (draw() % 2 === 0 ? [] : [wait])],
    ["a map", ({ reply }) => reply({ m: new Map([["a", draw()]]) })],
    ["fields", ({ reply }) => reply(draw() % 2 === 0 ? { a: undefined } : { b: undefined })],
    ["undefined, then a directive", ({ wait }) => (draw() % 2 === 0 ? undefined : wait)],
    ["a different class", ({ reply }) => reply(draw() % 2 === 0 ? {} : new (class {})())]
  ])("reports directives that differ (%s)", (_, handler) => {
    expect(poisoned(handler)).toEqual(REPORT)
  })

  it("also checks quorum functions, hooks and timers", () => {
    const phase = makeProtocol("odd", {
      ask: ["multiparty", ({ message, forward }) => forward.vote(message)],
      vote: ["phase", { agreed: ({ reply }) => reply({ n: draw() }) }]
    })
    const nodes = new SteppedGroup(withCheck(phase), 1, "crash")
    nodes.call(1, makeRequest("odd", "ask", {}))
    expect(nodes.replies[0]!.reply.detail).toBe(REPORT[0])
    const impure = ({ persist }: any) => persist({ n: draw() })
    const stateful = { record: jsonCodec, evolve: () => {}, onStart: impure, timers: { t: impure } }
    expect(poisoned(({ setTimer }) => setTimer("t", 1), stateful)).toHaveLength(1)
  })
})

describe("withDeterminismCheck", () => {
  it.each<[string, (context: any) => unknown]>([
    ["NaN and bytes", ({ reply }) => reply({ n: Number.NaN, b: Uint8Array.of(1) })],
    ["maps and sets", ({ reply }) => reply({ m: new Map([["a", new Set([1])]]) })],
    ["a reference to its call", ({ reply, call }) => reply({ text: "" }, { call })],
    ["a different field order", ({ reply }) => reply(draw() % 2 ? { a: 1, b: 2 } : { b: 2, a: 1 })]
  ])("accepts a pure handler (%s)", (_, handler) => {
    expect(poisoned(handler)).toEqual([])
  })

  it("runs entry handlers only once, because they may have side effects", () => {
    drawn = 0
    const nodes = new SteppedGroup(
      withCheck(makeProtocol("odd", { count: ["rpc", ({ reply }) => reply({ n: draw() })] })),
      1,
      "crash"
    )
    nodes.call(1, makeRequest("odd", "count", {}))
    expect(nodes.answers()).toEqual(['1: {"n":1}'])
  })

  it("is applied to every protocol in the simulator", () => {
    const impure = {
      ...bracha,
      methods: bracha.methods.map((method) =>
        method.name === "echo"
          ? { ...method, handler: ({ forward }: any) => forward.ready({ text: `${draw()}` }) }
          : method
      )
    }
    const run = simulate({
      spec: impure,
      nodes: 4,
      byzantine: 0,
      model: "byzantine",
      seed: 1,
      choices: [{ method: impure.methods[0]!, body: jsonCodec.encode({ text: "a" }) }],
      faults: "none",
      crash: false,
      guarantees: { totality: false, quorums: false }
    })
    expect(run.failure).toContain("rb/echo is not deterministic")
  })
})
