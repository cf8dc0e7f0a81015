import { expect, it } from "vitest"
import {
  jsonCodec,
  makeProtocol,
  makeRequest
} from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

/** Slightly more handlers than `TURN_RUNS_MAX`. */
const HANDLERS = 8_200
const VOTES_PER_CALL = 100

it("waiting handlers beyond the limit of one turn run later without a further change", () => {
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
            return []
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
  expect(nodes.engines.get(1)!.size()["waits"]).toBe(HANDLERS)
  call("open")
  for (let turn = 0; turn < 2; turn++) nodes.input(1, { kind: "turnEnd" })
  expect(woken).toBe(HANDLERS)
})
