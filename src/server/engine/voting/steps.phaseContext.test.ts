/** Tests the phase context's per-value vote counts, random numbers and next free index. */
import { expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

const noted = (nodes: SteppedGroup, id: number): any =>
  [...nodes.engines.get(id)!.state.handlers.protocols.values()][0]!.state
const notes = {
  state: () => ({}),
  record: jsonCodec,
  evolve: (state: object, record: object) => void Object.assign(state, record)
}

it("votes.for reports the count, agreed and canAgree of each value separately", () => {
  const poll = makeProtocol(
    "p",
    {
      ask: ["multiparty", ({ self, forward }) => forward.vote({ text: self === 4 ? "b" : "a" })],
      vote: [
        "phase",
        {
          agreeOn: (m) => m.text,
          each: ({ votes, system, persist }) => {
            const { for: votesFor } = votes
            const [a, b, c] = ["a", "b", "c"].map((it): any => votesFor(it))
            const agreed = [a, b, c].map((it) => it.agreed(system.quorum))
            const canAgree = [a, b, c].map((it) => it.canAgree(system.quorum))
            return persist({
              counts: [a.count, b.count, c.count],
              agreed,
              canAgree
            })
          }
        }
      ]
    },
    notes
  )
  const nodes = new SteppedGroup(poll, 4, "byzantine")
  for (const id of [1, 2]) nodes.call(id, makeRequest("p", "ask", {}))
  nodes.settle()
  expect(noted(nodes, 1)).toEqual({
    counts: [2, 0, 0],
    agreed: [false, false, false],
    canAgree: [true, false, false]
  })
  nodes.call(4, makeRequest("p", "ask", {}))
  nodes.settle()
  expect(noted(nodes, 1)).toEqual({
    counts: [2, 1, 0],
    agreed: [false, false, false],
    canAgree: [true, false, false]
  })
  nodes.call(3, makeRequest("p", "ask", {}))
  nodes.settle()
  expect(noted(nodes, 1)).toEqual({
    counts: [3, 1, 0],
    agreed: [true, false, false],
    canAgree: [true, false, false]
  })
})

it("random is stable for a label within a call and differs between labels and calls", () => {
  const toss = makeProtocol(
    "t",
    {
      toss: ["multiparty", ({ forward }) => forward.land({})],
      land: [
        "phase",
        ({ random, call, persist }) => {
          const tossed = Array.from({ length: 64 }, (_, label) => random(label) < 0.5)
          const again = Array.from({ length: 64 }, (_, label) => random(label) < 0.5)
          return persist({
            [call.index]: tossed.map(Number).join(""),
            same: again.join() === tossed.join()
          })
        }
      ]
    },
    notes
  )
  const nodes = new SteppedGroup(toss, 1, "crash")
  for (const index of [1, 2]) nodes.call(1, makeRequest("t", "toss", {}, { index }))
  const { 1: first, 2: second, same } = noted(nodes, 1)
  expect(same).toBe(true)
  expect(first).not.toBe(second)
  for (const coins of [first, second]) expect(coins).toMatch(/(?=.*0{2})(?=.*1{2})/)
})

it("a lane's next index exceeds every index that the node has used, even after a restart", () => {
  const slots = makeProtocol(
    "s",
    {
      add: ["multiparty", ({ lanes, forward }) => forward.vote({ slot: lanes.slots.next })],
      vote: [
        "phase",
        {
          lane: "slots",
          index: (m) => m.slot,
          agreed: ({ votes, apply }) => apply({ slot: votes.value.slot })
        }
      ]
    },
    {
      lanes: { slots: { window: 4 } },
      stateMachine: { command: jsonCodec, initial: () => ({}), apply: () => undefined }
    }
  )
  const nodes = new SteppedGroup(slots, 3, "crash")
  const next = () => nodes.engines.get(1)!.state.lanes.get("slots")!.lastUsed + 1
  const add = (index: number) => nodes.call(1, makeRequest("s", "add", {}, { index }))
  for (const index of [1, 2]) add(index)
  expect(next()).toBe(3)
  nodes.boot(1)
  expect(next()).toBe(3)
  for (const index of [3, 4]) add(index)
  // A full lane rejects calls until a slot finishes.
  add(5)
  expect(nodes.replies.at(-1)!.reply).toMatchObject({ index: 5, code: "resource_exhausted" })
})
