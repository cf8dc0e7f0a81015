import { expect, it, onTestFinished, vi } from "vitest"
import { startTimer } from "./clock.ts"

it.each([2 ** 31, Number.POSITIVE_INFINITY])("a timer of %d ms does not fire at once", (ms) => {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const onTimeout = vi.fn()
  startTimer(ms, onTimeout)
  vi.advanceTimersByTime(60_000)
  expect(onTimeout).not.toHaveBeenCalled()
})
