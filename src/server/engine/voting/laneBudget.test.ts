import { describe, expect, it } from "vitest"
import { jsonCodec, makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"

/** Ten votes fill a budget. */
const BUDGET = 100_000
const text = "x".repeat(BUDGET / 10)
const slots = (count: number) => Array.from({ length: count }, (_, at) => at + 1)

/** A vote can move the low watermark, or have its text executed. */
const start = (model: "byzantine" | "crash" = "byzantine", hasStateMachine = true) => {
  const counted: Array<number> = []
  const protocol = makeProtocol(
    "b",
    {
      send: ["multiparty", ({ message, forward, reply }) => [forward.vote(message), reply({})]],
      hold: ["multiparty", ({ wait }) => wait],
      ping: ["multiparty", ({ reply }) => reply({})],
      vote: [
        "phase",
        {
          lane: "slots",
          index: (m) => m.slot,
          round: (m) => m.round ?? 0,
          each: ({ self, message: { slot, mark, executes }, apply, setLowWatermark }) => {
            if (self === 1 && mark === undefined) counted.push(slot)
            if (executes) return apply({ text })
            return mark === undefined ? [] : setLowWatermark("slots", mark)
          }
        }
      ]
    },
    {
      lanes: { slots: { window: 256, rounds: "latest", manualWatermark: true } },
      ...(hasStateMachine && {
        stateMachine: { command: jsonCodec, initial: () => ({}), apply: () => ({}) }
      })
    }
  )
  const group = new SteppedGroup(protocol, 4, model, { peerLaneBytesMax: BUDGET })
  group.settle()
  let index = 1
  const send = (from: number, message: object) => {
    group.call(from, "send", message, { index: ++index })
    group.settle()
  }
  const flood = (from: number, count: number, fields: object = {}) => {
    for (const slot of slots(count)) send(from, { slot, text, ...fields })
  }
  return { group, counted, send, flood }
}

describe("a member's budget for votes in lanes", () => {
  it("bounds its votes in an idle group, however long they wait", () => {
    const { group, counted, flood } = start()
    flood(4, 100)
    group.later(20_000)
    expect(counted).toEqual(slots(10))
  })

  it("does not limit the members of a crash-tolerant group", () => {
    const { counted, flood } = start("crash")
    flood(4, 100)
    expect(counted).toEqual(slots(100))
  })

  it("does not limit votes whose commands execute", () => {
    const { counted, flood } = start()
    flood(4, 100, { executes: true })
    expect(counted).toEqual(slots(100))
  })

  it("remembers the executed commands after a restart", () => {
    const { group, flood } = start()
    flood(4, 100, { executes: true })
    group.compact(1)
    group.restart(1)
    group.reconnect(1)
    group.later(500)
    const lane = group.engines.get(1)!.state.lanes.get("slots")!
    expect(lane.getVoteBytes(3)).toBeGreaterThan(100 * text.length)
  })

  it("forgets the commands that executed before the second-last checkpoint", () => {
    const { group, counted, send, flood } = start()
    flood(2, 50, { executes: true })
    for (const mark of [25, 51]) {
      send(3, { slot: 50, round: mark, mark })
      group.later(100)
    }
    for (const slot of slots(100)) send(4, { slot: 100 + slot, text })
    expect(counted).toHaveLength(50 + 10)
  })

  it("charges a vote that replaces an earlier round only once", () => {
    const { counted, send } = start()
    for (const round of slots(100)) send(4, { slot: 1, round, text })
    expect(counted).toHaveLength(100)
  })

  it("requests the dropped votes whenever there is room, until it has them all", () => {
    const { group, counted, send, flood } = start("byzantine", false)
    flood(4, 40)
    for (const mark of [11, 21, 31]) {
      send(3, { slot: 200, round: mark, mark })
      group.later(200)
    }
    expect(counted).toEqual(slots(40))
  })

  it("grows after one second and again after two more, if a call is stuck", () => {
    const { group, counted, flood } = start()
    flood(4, 100)
    group.call(1, "hold", {})
    const sizes = [900, 500, 1_000, 1_000].map((ms) => {
      group.later(ms)
      return counted.length
    })
    expect(sizes).toEqual([10, 20, 20, 30])
  })

  it("grows although unrelated calls keep finishing", () => {
    const { group, counted, flood } = start()
    flood(4, 15)
    group.call(1, "hold", {})
    for (const index of slots(4)) {
      group.call(1, "ping", {}, { client: 2, index })
      group.later(500)
    }
    expect(counted).toEqual(slots(15))
  })

  it("grows without a call if one of the members at their limits must be correct", () => {
    const { group, counted, flood } = start()
    for (const from of [3, 4]) flood(from, 20)
    group.later(1_500)
    expect(counted).toHaveLength(2 * 20)
  })
})
