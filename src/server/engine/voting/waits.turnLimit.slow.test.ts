import { expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import type { PhaseSpec } from "../types/protocol.ts"

/** Slightly more handlers than `TURN_RUNS_MAX`. */
const HANDLERS = 8_200
const VOTES_PER_CALL = 100

it.each([
  ["finish", []],
  ["wait again", undefined]
])("handlers beyond the limit of one turn run once more, if they then %s", (_, result) => {
  let woken = 0
  let lastSlot = 0
  const takeSlots = () => Array.from({ length: VOTES_PER_CALL }, () => ({ slot: ++lastSlot }))
  const protocol = makeProtocol(
    "gate",
    {
      fill: ["multiparty", ({ forward }) => takeSlots().map((slot) => forward.vote(slot))],
      open: ["multiparty", ({ persist }) => persist({ isOpen: true })],
      vote: [
        "phase",
        {
          lane: "slots",
          index: ({ slot }) => slot,
          each: ({ state, wait }) => {
            if (!state.isOpen) return wait
            woken++
            return result ?? wait
          }
        }
      ]
    },
    {
      state: () => ({ isOpen: false }),
      record: jsonCodec,
      evolve: (state, record) => void Object.assign(state, record),
      lanes: { slots: { window: HANDLERS } }
    }
  )
  const nodes = new SteppedGroup(protocol, 1, "crash", { laneWindowMax: HANDLERS })
  let index = 0
  const call = (method: string) =>
    nodes.call(1, makeRequest("gate", method, {}, { index: ++index }))
  for (let votes = 0; votes < HANDLERS; votes += VOTES_PER_CALL) call("fill")
  expect(nodes.engines.get(1)!.status.size()["waits"]).toBe(HANDLERS)
  call("open")
  for (let turn = 0; turn < 5; turn++) nodes.input(1, { kind: "turnEnd" })
  expect(woken).toBe(HANDLERS)
})

it("P8: waiting handlers keep few bytes of superseded votes alive", () => {
  const each: PhaseSpec["each"] = ({ state, wait }) => (state.isOpen ? [] : wait)
  const protocol = makeProtocol(
    "views",
    { vote: ["phase", { lane: "slots", index: () => 1, round: ({ view }) => view, each }] },
    { state: () => ({ isOpen: false }), lanes: { slots: { rounds: "latest" } } }
  )
  const nodes = new SteppedGroup(protocol, 4, "byzantine")
  const text = "a".repeat(1_000_000)
  for (let view = 1; view <= 30; view++) {
    nodes.send(2, 1, "vote", { view, text }, { lane: "slots", round: view })
    expect(nodes.sizes(1)["waits"]).toBeOneOf([1, 2, 3, 4, 5])
  }
})
