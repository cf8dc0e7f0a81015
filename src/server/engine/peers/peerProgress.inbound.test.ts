import { describe, expect, it } from "vitest"
import { NO_BYTES } from "../../../base/bytes.ts"
import { LIMITS } from "../../../base/limits.ts"
import type { PhaseMessage } from "../../../wire/messages/message.ts"
import { PeerProgress } from "./peerProgress.ts"

/** Returns the progress of a peer that has sent one message for each of slots 1 to `count`. */
const receive = (count: number, unfinishedMax: number) => {
  const finished = new Set<number>()
  const lanes = { isFinished: (_: string, index: number) => finished.has(index) }
  const { inbound } = new PeerProgress(2, 1, LIMITS)
  for (let index = 1; index <= count; index++) {
    const position = { lane: "slots", index, method: 1, round: 0, ackedBelow: 0 }
    const message: PhaseMessage = { kind: "phase", sequence: index, ...position, body: NO_BYTES }
    inbound.lastReceived = index
    inbound.track(message, lanes, unfinishedMax)
  }
  return { inbound, finished, lanes }
}

describe("PeerProgress without an engine", () => {
  it("reports messages as finished only up to the oldest unfinished instance", () => {
    const { inbound, finished, lanes } = receive(3, 3)
    finished.add(1).add(3)
    expect(inbound.getFinished(lanes)).toBe(1)
    finished.add(2)
    expect(inbound.getFinished(lanes)).toBe(3)
  })

  it("keeps tracking the messages before the point to which the peer rewinds", () => {
    const { inbound, finished, lanes } = receive(3, 3)
    finished.add(1)
    inbound.rewind({ kind: "requested", from: 3, firstDropped: 0 }, 3)
    expect(inbound.getFinished(lanes)).toBe(1)
  })

  it("frees a long run of finished messages", () => {
    const { inbound, finished, lanes } = receive(1_100, 2_000)
    for (let index = 1; index < 1_100; index++) finished.add(index)
    expect([inbound.getFinished(lanes), inbound.unfinished.count]).toEqual([1_099, 1])
  })

  it("requests a message that it had no capacity to track, instead of finishing it", () => {
    const { inbound, finished, lanes } = receive(3, 2)
    finished.add(1).add(2).add(3)
    expect(inbound.getFinished(lanes)).toBe(2)
    expect(inbound.markRequested(4)).toBe(3)
  })
})
