import { describe, expect, it } from "vitest"
import { NO_BYTES } from "../base/bytes.ts"
import { LIMITS } from "../base/limits.ts"
import type { PhaseMessage } from "../wire/messages/message.ts"
import { PeerProgress } from "./peerProgress.ts"

/** Returns the progress of a peer whose messages 1 to 3 arrived, one for each of slots 1 to 3. */
const receiveThree = (unfinishedMax: number) => {
  const finished = new Set<number>()
  const lanes = { isFinished: (_: string, index: number) => finished.has(index) }
  const { inbound } = new PeerProgress(2, 1, LIMITS)
  for (const index of [1, 2, 3]) {
    const position = { lane: "slots", index, method: 1, round: 0, ackedBelow: 0 }
    const message: PhaseMessage = { kind: "phase", sequence: index, ...position, body: NO_BYTES }
    inbound.lastReceived = index
    inbound.track(message, lanes, unfinishedMax)
  }
  return { inbound, finished, lanes }
}

describe("PeerProgress without an engine", () => {
  it("reports messages as finished only up to the oldest unfinished instance", () => {
    const { inbound, finished, lanes } = receiveThree(3)
    finished.add(1).add(3)
    expect(inbound.getFinished(lanes)).toBe(1)
    finished.add(2)
    expect(inbound.getFinished(lanes)).toBe(3)
  })

  it("requests a message that it had no capacity to track, instead of finishing it", () => {
    const { inbound, finished, lanes } = receiveThree(2)
    finished.add(1).add(2).add(3)
    expect(inbound.getFinished(lanes)).toBe(2)
    expect(inbound.markRequested(4)).toBe(3)
  })
})
