import { describe, expect, it } from "vitest"
import { ProtocolLane } from "./lanes.ts"

describe("ProtocolLane without an engine", () => {
  it("advances its window only past consecutive finished instances", () => {
    const lane = new ProtocolLane("slots", { window: 2 })
    lane.finish(2)
    expect([lane.lowWatermark, lane.inWindow(3)]).toEqual([1, false])
    lane.finish(1)
    expect([lane.lowWatermark, lane.inWindow(4), lane.inWindow(5)]).toEqual([3, true, false])
  })

  it("requests a dropped message once it fits, and again after a link failure", () => {
    const lane = new ProtocolLane("slots", { window: 2 })
    const rank = 1
    lane.dropIndex(rank, 3)
    expect(lane.takeDropped(rank)).toBeUndefined()
    lane.finish(1)
    expect(lane.takeDropped(rank)).toEqual({ from: 3, to: 4 })
    expect(lane.takeDropped(rank)).toBeUndefined()
    lane.requeueRequest(rank)
    expect(lane.takeDropped(rank)).toEqual({ from: 3, to: 4 })
  })
})
