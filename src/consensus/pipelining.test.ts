import { describe, expect, it } from "vitest"
import { planBatch } from "./pipelining.ts"

const MB = 1_000_000
const toCalls = (...sizes: Array<number>) => ({
  count: sizes.length,
  bytes: sizes.reduce((sum, bytes) => sum + bytes),
  after: () => sizes.map((bytes) => ({ bytes, cursor: 0 as const }))
})

/**
 * Runs a leader with an endless supply of 1 MB calls, over a link with a queue.
 * @returns the commit times of the slots that were proposed in the last five seconds
 */
const saturate = (sendMs: number, getDelayMs: (nowMs: number) => number, endMs: number) => {
  const slots: Array<{ atMs: number; commitMs: number }> = []
  let pipeline: Parameters<typeof planBatch>[0]
  let [applied, sentMs] = [0, 0]
  for (let nowMs = 0; nowMs < endMs; nowMs++) {
    while (applied < slots.length && slots[applied]!.commitMs <= nowMs) applied++
    const progress = { slot: slots.length + 1, applied, nowMs }
    const plan = planBatch(pipeline, progress, toCalls(MB))
    const batch = [...(plan?.ready ?? [])]
    if (batch.length === 0) continue
    pipeline = plan!.record(batch)
    sentMs = Math.max(sentMs, nowMs) + sendMs
    slots.push({ atMs: nowMs, commitMs: sentMs + getDelayMs(nowMs) })
  }
  return slots.filter(({ atMs }) => atMs >= endMs - 5_000).map((it) => it.commitMs - it.atMs)
}

describe("a leader's pipeline", () => {
  it("holds two slots, and up to eight when slots are slow to commit", () => {
    const first = { slot: 1, applied: 0, nowMs: 1_000 }
    const pipeline = planBatch(undefined, first, toCalls(1))!.record(toCalls(1).after())
    const due = (inFlight: number, sinceMs: number): boolean => {
      const progress = { slot: inFlight + 1, applied: 0, nowMs: 1_000 + sinceMs }
      return planBatch(pipeline, progress, toCalls(1)) !== undefined
    }
    expect([due(0, 0), due(1, 0), due(2, 0), due(2, 19)]).toEqual([true, true, false, false])
    expect([due(2, 20), due(7, 20), due(8, 60_000)]).toEqual([true, true, false])
  })

  it("does not delay small calls by putting a large one in their batch", () => {
    const select = (...sizes: Array<number>) => [
      ...planBatch(undefined, { slot: 1, applied: 0, nowMs: 0 }, toCalls(...sizes))!.ready
    ]
    expect([select(9, 9, MB, 9).length, select(300_000, 9).length]).toEqual([2, 1])
  })

  it("proposes a large call even if small calls have used up their slots", () => {
    const progress = { slot: 9, applied: 0, nowMs: 0 }
    const count = (...sizes: Array<number>) =>
      [...planBatch(undefined, progress, toCalls(...sizes))!.ready].length
    expect([count(MB, 9), count(9, MB)]).toEqual([1, 0])
  })

  it("keeps a slow link busy with at most two calls in flight, however long it runs", () => {
    const commits = saturate(240, () => 10, 100_000)
    expect(commits.length).toBeGreaterThanOrEqual(20)
    expect(Math.max(...commits)).toBeLessThanOrEqual(2 * 240 + 10)
  })

  it("fills a link that has become more distant", () => {
    const commits = saturate(24, (nowMs) => (nowMs < 5_000 ? 5 : 150), 19_000)
    expect(commits.length).toBeGreaterThan((0.9 * 5_000) / 24)
  })
})
