import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import { StallDetector, type StallPorts } from "./stallDetector.ts"

const hang = () => new Promise<void>(() => {})
const respond = () => Promise.resolve()

describe("StallDetector", () => {
  beforeEach(() => void vi.useFakeTimers())
  afterEach(() => void vi.useRealTimers())
  const watchRequest = (ports: Partial<StallPorts>, request = hang()) => {
    const onStall = vi.fn()
    const detector = new StallDetector({ probe: hang, probeOthers: respond, onStall, ...ports })
    void detector.watch(request)
    return { detector, onStall }
  }

  it("reports a replica after a second without a response, despite newer requests", async () => {
    const { detector, onStall } = watchRequest({})
    await vi.advanceTimersByTimeAsync(999)
    void detector.watch(hang())
    expect(onStall).not.toHaveBeenCalled()
    await vi.advanceTimersByTimeAsync(1)
    expect(onStall).toHaveBeenCalledOnce()
  })

  it.each([
    ["the replica responds to probes", { probe: respond }],
    ["no other replica responds", { probeOthers: hang }]
  ])("waits for a slow request if %s", async (_, ports) => {
    const { onStall } = watchRequest(ports)
    await vi.advanceTimersByTimeAsync(10_000)
    expect(onStall).not.toHaveBeenCalled()
  })

  it("stops its timer if the last response arrives during the grace period", async () => {
    const { promise, resolve } = Promise.withResolvers<void>()
    watchRequest({}, promise)
    await vi.advanceTimersByTimeAsync(900)
    resolve()
    await vi.advanceTimersByTimeAsync(0)
    expect(vi.getTimerCount()).toBe(0)
  })
})
