/** Tests how quorum functions observe votes in other rounds, and how invalid votes are handled. */
import { expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

const views = makeProtocol(
  "v",
  {
    go: ["multiparty", ({ message, forward }) => forward.view(message)],
    view: [
      "phase",
      {
        lane: "views",
        index: () => 1,
        round: (m) => m.round,
        isValid: ({ message, author, system }) => {
          if (message.text === "throw") throw new Error("no text")
          return message.text !== "bad" || author === system.member(0)
        },
        agreeOn: () => true,
        each: ({ votes, system, persist }) =>
          persist({
            oneCorrect: votes.highestRound(system.oneCorrect),
            quorum: votes.highestRound(system.quorum)
          })
      }
    ]
  },
  {
    state: () => ({}),
    record: jsonCodec,
    evolve: (state, record) => void Object.assign(state, record),
    lanes: { views: { rounds: "latest" } }
  }
)
/** Votes in a round. To simulate a Byzantine node, `sent` replaces `text` on the wire. */
const go = (nodes: SteppedGroup, id: number, round: number, text = "", sent = text) => {
  nodes.call(id, makeRequest("v", "go", { round, text }, { index: ++calls }))
  nodes.settle((from, _, message) => {
    if (from === id && message.kind === "phase")
      Object.assign(message, { body: jsonCodec.encode({ round, text: sent }) })
    return true
  })
}
let calls = 0
const getState = (nodes: SteppedGroup, id: number): unknown => {
  const [protocol] = nodes.engines.get(id)!.state.handlers.protocols.values()
  return protocol!.state
}

it("votes.highestRound returns the highest round that a quorum has reached or passed", () => {
  const nodes = new SteppedGroup(views, 4, "byzantine")
  go(nodes, 1, 5)
  expect(getState(nodes, 4)).toEqual({ oneCorrect: 0, quorum: 0 })
  go(nodes, 2, 3)
  expect(getState(nodes, 4)).toEqual({ oneCorrect: 3, quorum: 0 })
  go(nodes, 3, 4)
  expect(getState(nodes, 4)).toEqual({ oneCorrect: 4, quorum: 3 })
})

it("a vote for which isValid fails or throws is counted as malformed, not as a vote", () => {
  const nodes = new SteppedGroup(views, 4, "byzantine")
  go(nodes, 2, 1, "good", "bad")
  go(nodes, 3, 1, "good", "throw")
  expect(getState(nodes, 4)).toEqual({})
  expect(nodes.engines.get(4)!.status.counters).toMatchObject({ malformed: 2 })
  go(nodes, 1, 1, "bad")
  expect(getState(nodes, 4)).toEqual({ oneCorrect: 0, quorum: 0 })
})

it("a handler cannot forward a message that fails the phase's isValid check", () => {
  const nodes = new SteppedGroup(views, 4, "byzantine")
  go(nodes, 2, 1, "bad")
  const detail = `v/go forwarded a message to view that fails the phase's "isValid" check`
  expect(nodes.outputs).toContainEqual({ from: 2, output: expect.objectContaining({ detail }) })
})
