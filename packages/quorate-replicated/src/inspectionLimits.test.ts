import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import {
  EXPORT_STALL_MS,
  EXPORTS_MAX,
  type Export,
  Exports,
  makeExport,
  makeThrottle
} from "./inspectionLimits.ts"

describe("inspection throttle", () => {
  it("idles after each step for as long as it took, even if the request is canceled", async () => {
    vi.useFakeTimers()
    onTestFinished(() => void vi.useRealTimers())
    const throttle = makeThrottle()
    const starts: Array<number> = []
    const step = Effect.sync(() => {
      starts.push(performance.now())
      vi.advanceTimersByTime(100)
    })
    const requests = Array.from({ length: 4 }, () => Effect.runFork(throttle(step)))
    // The first request is running, and the second request is waiting.
    for (const request of requests.slice(0, 2)) request.interruptUnsafe()
    const ended = Effect.runPromise(Fiber.awaitAll(requests))
    await vi.runAllTimersAsync()
    await ended
    expect(starts).toHaveLength(3)
    for (const at of [1, 2]) expect(starts[at]! - starts[at - 1]!).toBeGreaterThanOrEqual(200)
  })
})

describe("Exports", () => {
  const endless = (): Export => makeExport({ next: () => ({ value: Uint8Array.of(1) }) })

  it("rejects an export at the limit, unless it can cancel a stalled export", () => {
    const exports = new Exports()
    const running = Array.from({ length: EXPORTS_MAX }, endless)
    for (const one of running) exports.add(one, one, 0)
    const stalled = running.pop()!
    for (const one of running) exports.read(one, 1)
    expect(() => exports.add(endless(), {}, EXPORT_STALL_MS - 1)).toThrow("too many exports")

    exports.add(endless(), {}, EXPORT_STALL_MS)
    expect(stalled.next().done, "its snapshot is released").toBe(true)
    expect(() => exports.read(stalled, EXPORT_STALL_MS)).toThrow("export canceled")
    for (const one of running) expect(exports.read(one, EXPORT_STALL_MS)).toEqual(Uint8Array.of(1))
  })
})
