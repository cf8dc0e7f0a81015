import { afterEach, describe, expect, it, vi } from "vitest"
import { makeWarningEmitter } from "./warnings.ts"

describe("makeWarningEmitter", () => {
  afterEach(() => void vi.restoreAllMocks())

  it("suppresses a repeated line for one minute", () => {
    const emitWarning = vi.spyOn(process, "emitWarning").mockImplementation(() => {})
    const now = vi.spyOn(performance, "now")
    const warn = makeWarningEmitter("booking")
    const counts = [0, 59_999, 60_000].map((atMs) => {
      now.mockReturnValue(atMs)
      warn("leader changed")
      return emitWarning.mock.calls.length
    })
    expect(counts).toEqual([1, 1, 2])
  })
})
