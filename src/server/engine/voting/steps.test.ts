/** The engine validates all of a step's directives before it executes any of them. */
import { describe, expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import type { Step } from "../types/directive.ts"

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
      timers: { retry: ({ wait }) => wait }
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
      { kind: "forward", method: "accept", message, to: [2, 3] },
      { kind: "wait" },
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
