/** The engine validates all of a step's directives before it executes any of them. */
import { describe, expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { compose } from "../subprotocols/compose.ts"
import type { Step } from "../types/directive.ts"
import type { HandlerFunction } from "../types/protocol.ts"

/** Builds a group, and calls a handler on node 1 that returns `step`. */
const nodeWith = (step: Step): SteppedGroup => {
  const register = makeProtocol(
    "reg",
    {
      put: ["multiparty", () => step],
      accept: ["phase", { lane: "slots", index: (m) => m.slot, each: ({ wait }) => wait }]
    },
    {
      record: jsonCodec,
      evolve: () => {},
      state: () => ({}),
      lanes: { slots: { window: 4 } },
      timers: { retry: () => [] }
    }
  )
  const nodes = new SteppedGroup(register, 3, "crash")
  nodes.call(1, makeRequest("reg", "put", {}))
  return nodes
}
const getEntries = (nodes: SteppedGroup) => nodes.logs.get(1)!.flatMap(({ entries }) => entries)

describe("a step", () => {
  it("executes its forwards before its other directives", () => {
    const message = { slot: 2, value: "a" }
    const nodes = nodeWith([
      { kind: "persist", record: { value: "a" } },
      [[], [{ kind: "forward", method: "accept", message, to: [2, 3] }]],
      { kind: "setTimer", timer: "retry", ms: 50 },
      { kind: "reply", message: { ok: true } }
    ])
    expect(getEntries(nodes)).toMatchObject([
      { kind: "phase", lane: "slots", index: 2, round: 0, to: [2, 3] },
      { kind: "stored", body: jsonCodec.encode({ value: "a" }) },
      { kind: "final", index: 1, body: jsonCodec.encode({ ok: true }) }
    ])
    expect(nodes.engines.get(1)!.dueMs).toBe(nodes.atMs + 50)
  })

  it("executes none of its directives if any directive is invalid", () => {
    const nodes = nodeWith([
      { kind: "forward", method: "accept", message: { slot: 1 }, to: "all" },
      { kind: "persist", record: { value: "a" } },
      { kind: "setTimer", timer: "other", ms: 1 }
    ])
    expect(nodes.logged(1)).toEqual(["final"])
    expect(nodes.replies[0]!.reply).toMatchObject({
      code: "handler_threw",
      detail: 'reg/put set timer "other", which is not declared in "timers"'
    })
  })
  it("fails without side effects if it combines refuse with other directives", () => {
    const refuse = { kind: "refuse", code: "resource_exhausted" } as const
    const nodes = nodeWith([{ kind: "persist", record: { value: "a" } }, refuse])
    expect(nodes.logged(1)).toEqual(["final"])
    expect(nodes.replies[0]!.reply.detail).toMatch("combined refuse with other directives")
  })
})

describe.each(["a protocol", "a subprotocol"])("wait inside an array, in %s,", (where) => {
  /** Runs a call whose phase `ask` has this handler, on one node. */
  const run = (ask: HandlerFunction): SteppedGroup => {
    const asker = makeProtocol(
      "asker",
      {
        go: ["multiparty", ({ forward, wait }) => [forward.ask({}), wait]],
        ask: ["phase", ask],
        question: ["phase", ({ forward }) => forward.answer({ text: "a" })],
        answer: ["phase", () => []]
      },
      { volatile: () => ({ runs: 0 }), onTurnEnd: () => [] }
    )
    const parent = compose(
      makeProtocol("parent", { go: ["multiparty", ({ start }) => start.child({}, {})] }),
      { child: { spec: asker, call: "go", key: {} } },
      { child: ({ output, reply }) => reply(output) }
    )
    const nodes = new SteppedGroup(where === "a protocol" ? asker : parent, 1, "crash")
    nodes.callAll("go", {})
    nodes.settle()
    return nodes
  }

  it("forwards at once, and runs the handler again", () => {
    const nodes = run(({ seen, forward, reply, wait }) => {
      const { message } = seen("answer")
      return message ? reply(message) : [[forward.question({})], [wait]]
    })
    expect(nodes.answers()).toEqual(['1: {"text":"a"}'])
  })

  it.each<[string, HandlerFunction]>([
    ["update", ({ state, update, wait }) => [update.runs(state.runs + 1), [wait]]],
    ["reply", ({ reply, wait }) => [reply({}), wait]]
  ])("is invalid beside %s", (kind, ask) => {
    expect(run(ask).replies[0]!.reply.detail).toContain(`combined wait with ${kind}`)
  })
})

it("a hook's reply is durable, and the first reply stands", () => {
  let count = 0
  const spec = makeProtocol(
    "p",
    { go: ["multiparty", ({ call, setTimer }) => setTimer("answer", 1, call)] },
    {
      timers: {
        answer: ({ argument: call, reply, setTimer }) => [
          reply({ count: ++count }, { call }),
          setTimer("answer", 1, call)
        ]
      }
    }
  )
  const nodes = new SteppedGroup(spec, 1, "crash")
  nodes.callAll("go", {})
  nodes.later(500)
  nodes.restart(1)
  nodes.callAll("go", {})
  expect(count).toBeGreaterThan(1)
  expect(nodes.answers()).toEqual(['1: {"count":1}', '1: {"count":1}'])
})
