import { expect, it } from "vitest"
import { encodeCalls, simulate } from "../../src/testing/internal.ts"
import { makeProtocol } from "../support/stepped/jsonProtocol.ts"

const echo = makeProtocol("echo", {
  ask: ["quorum", ({ message, reply }) => reply(message)],
  one: ["rpc", ({ message, reply }) => reply(message)]
})

it("the simulator completes quorum calls and RPCs that have no phases, under all faults", () => {
  const choices = encodeCalls(echo, { ask: [{ text: "a" }], one: [{ text: "b" }] })
  const guarantees = { totality: false, quorums: false }
  const group = { nodes: 3, byzantine: 0, model: "crash" as const, crash: true }
  let answered = 0
  for (let seed = 1; seed <= 8; seed++) {
    const run = simulate({ spec: echo, ...group, seed, choices, guarantees, faults: "all" })
    expect(run.failure).toBeUndefined()
    answered += run.checkers.completedCalls
  }
  expect(answered).toBeGreaterThan(20)
})
