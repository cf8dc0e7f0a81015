/** Tests lanes with `grows`, which make room for further attempts while they are stuck. */
import { describe, expect, it } from "vitest"
import { makeProtocol } from "../../../../test/support/stepped/jsonProtocol.ts"
import { SteppedGroup } from "../../../../test/support/stepped/steppedGroup.ts"
import { LANE_GROWTH_MAX } from "../../../base/limits.ts"
import type { LaneSpec } from "../types/protocol.ts"

/** Returns four nodes that record the votes that they count. A vote can move the low watermark. */
const start = (slots: LaneSpec) => {
  const counted: Array<string> = []
  const protocol = makeProtocol(
    "g",
    {
      send: ["multiparty", ({ message, forward }) => forward.vote(message)],
      hold: ["multiparty", ({ wait }) => wait],
      vote: [
        "phase",
        {
          lane: "slots",
          index: (m) => m.slot,
          round: (m) => m.round,
          each: ({ self, message: { slot, round, mark }, setLowWatermark }) => {
            if (self === 1) counted.push(`${slot}/${round}`)
            return mark === undefined ? [] : setLowWatermark("slots", mark)
          }
        }
      ]
    },
    { lanes: { slots: { manualWatermark: true, ...slots } } }
  )
  const group = new SteppedGroup(protocol, 4, "byzantine")
  group.settle()
  const lane = () => group.engines.get(1)!.state.lanes.get("slots")!
  const tickAfter = (ms: number) => {
    group.atMs += ms
    group.input(1, { kind: "tick" })
  }
  /** Makes node 4 send a vote to node 1 only. */
  const forge = (slot: number, round = 0, mark?: number) =>
    group.send(4, 1, "vote", { slot, round, mark }, { lane: "slots", index: slot, round })
  /** Gives node 1 a call that stays pending. */
  const hold = () => {
    group.call(1, "hold", {})
    tickAfter(0)
  }
  return { group, counted, lane, tickAfter, forge, hold }
}

describe("a lane that grows", () => {
  it("keeps its size while no member needs more room", () => {
    const { lane, tickAfter } = start({ window: 4, grows: "window" })
    tickAfter(86_400_000)
    expect(lane().end).toBe(5)
  })

  it("extends its window once this node has used the last index", () => {
    const { group, lane, tickAfter } = start({ window: 4, grows: "window" })
    group.callAll("send", { slot: 4, round: 0 })
    tickAfter(999)
    expect(lane().end).toBe(5)
    tickAfter(1)
    expect(lane().end).toBe(9)
  })

  it("requests the votes of a later round again once it accepts that round", () => {
    const { group, counted } = start({ window: 1, rounds: 2, grows: "rounds" })
    group.callAll("send", { slot: 1, round: 5 })
    group.later(2_900)
    expect(counted).toEqual(["1/5"])
    group.later(200)
    expect(counted).toEqual(["1/5", "1/5", "1/5", "1/5"])
    expect(group.counts(1)["malformed"]).toBeUndefined()
  })

  it.each(["window", "rounds"] as const)("grows its %s for f + 1 members, not for f", (grows) => {
    const { group, lane, tickAfter, forge } = start({ window: 4, rounds: 4, grows })
    const [index, round] = grows === "window" ? [5, 0] : [1, 4]
    const fits = () => lane().inWindow(index) && lane().acceptsRound(round)
    forge(index, round)
    tickAfter(86_400_000)
    expect(fits()).toBe(false)
    group.send(3, 1, "vote", { slot: index, round }, { lane: "slots", index, round })
    tickAfter(50)
    expect(fits()).toBe(true)
  })

  it("does not grow for one member while the calls keep ending", () => {
    const { group, lane, forge } = start({ window: 4, grows: "window" })
    forge(1_000)
    const { system } = group.engines.get(1)!.state
    for (let ms = 0; ms < 9_000; ms += 100) {
      lane().observe(group.atMs + ms, 1 + Math.floor(ms / 900))
      lane().growIfStuck(group.atMs + ms, system)
    }
    expect(lane().end).toBe(5)
  })

  it("grows logarithmically for one member while a call is stuck, up to a limit", () => {
    const { lane, tickAfter, forge, hold } = start({ window: 4, grows: "window" })
    hold()
    forge(1_000)
    for (let seconds = 0; seconds < 3_600; seconds++) tickAfter(1_000)
    expect(lane().end).toBe(1 + 12 * 4)
    for (let steps = 0; steps < 100; steps++) tickAfter(2 ** 42)
    expect(lane().end).toBe(1 + LANE_GROWTH_MAX * 4)
  })

  it("returns to its declared window as the low watermark advances", () => {
    const { lane, tickAfter, forge, hold } = start({ window: 4, grows: "window" })
    hold()
    forge(1_000)
    tickAfter(1_000)
    forge(1, 0, 3)
    expect(lane().end).toBe(9)
    forge(8, 0, 8)
    expect(lane().end).toBe(12)
  })

  it("returns to its declared rounds when the low watermark advances", () => {
    const { lane, tickAfter, forge, hold } = start({ window: 2, rounds: 2, grows: "rounds" })
    hold()
    forge(1, 3)
    tickAfter(1_000)
    expect([lane().acceptsRound(3), lane().end]).toEqual([true, 3])
    forge(1, 0, 2)
    tickAfter(50)
    expect(lane().acceptsRound(2)).toBe(false)
  })

  it("is rejected if it already allows any round", () => {
    expect(() => start({ window: 1, rounds: "latest", grows: "rounds" })).toThrow(
      'lane "slots" of g already allows any round'
    )
  })
})
