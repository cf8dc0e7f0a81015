/** Validates the instrument against a server whose capacity and latency are known. */
import { expect, it } from "vitest"
import { type Load, LoadGenerator, type Operation, summarize, type Tally } from "./loadGenerator.ts"

class Clock {
  nowMs = 0
  private readonly events: Array<{ readonly atMs: number; readonly run: () => void }> = []

  at(atMs: number, run: () => void): void {
    this.events.splice(this.events.findLastIndex((it) => it.atMs <= atMs) + 1, 0, { atMs, run })
  }

  next(): void {
    const { atMs, run } = this.events.shift()!
    this.nowMs = Math.max(this.nowMs, atMs)
    run()
  }
}

/** Serves one call at a time in 10 ms, and replies 40 ms later. */
const makeServer = (clock: Clock): Operation => {
  let idleMs = 0
  return (done) => {
    idleMs = Math.max(idleMs, clock.nowMs) + 10
    clock.at(idleMs + 40, () => done(false))
  }
}

/** Measures from second 1 to second 3. */
const count = (load: Load, serve = makeServer, hasFault = false): Tally => {
  const clock = new Clock()
  const generator = new LoadGenerator(serve(clock), clock)
  const tallies: Array<Tally> = []
  clock.at(1_000, () => generator.measure(2, (tally) => tallies.push(tally)))
  if (hasFault) clock.at(1_000, () => generator.includePending())
  generator.start(load)
  while (tallies.length === 0) clock.next()
  return tallies[0]!
}
const measure = (...args: Parameters<typeof count>) => summarize([count(...args)])

it.each([
  [{ inflight: 1 }, { opsPerSec: 20, p50Us: 50_000, maxUs: 50_000 }],
  [{ inflight: 50 }, { opsPerSec: 100, p50Us: 500_000 }],
  [{ ratePerSec: 50 }, { offeredPerSec: 50, opsPerSec: 50, meanUs: 50_000 }],
  // The queue grows by one second per second.
  [{ ratePerSec: 200 }, { offeredPerSec: 200, opsPerSec: 100, maxUs: 3_045_000 }]
])("measures the server under %j", (load, expected) => {
  expect(measure(load)).toMatchObject({ ...expected, errors: 0, unfinished: 0 })
})

it("reports the calls that outlast the drain, which count as infinitely slow", () => {
  const { unfinished, p50Us, p99Us } = measure({ ratePerSec: 500 })
  // Of the 1,500 calls before second 3, the server has answered about 1,300 by second 13.
  expect(unfinished).toBeCloseTo(205, -1)
  expect(p50Us).toBeCloseTo(8_050_000, -5)
  expect(p99Us).toBe(Infinity)
})

it.each([
  [{ ratePerSec: 100 }, 1, 50_000],
  [{ ratePerSec: 100 }, 3, Infinity],
  [{ inflight: 8 }, 1, 50_000],
  [{ inflight: 8 }, 3, Infinity]
])("counts fast failures as the slowest calls under %j, if %i in 4 fail", (load, fails, p50Us) => {
  let calls = 0
  const flaky = (clock: Clock) => (done: (failed: boolean) => void) => {
    const failed = calls++ % 4 < fails
    clock.at(clock.nowMs + (failed ? 5 : 50), () => done(failed))
  }
  const infinite = { p99Us: Infinity, meanUs: Infinity }
  expect(measure(load, flaky)).toMatchObject({ p50Us, ...infinite, slowestErrorMs: 5 })
})

it("reports calls that hang or fail, even if they started before the window", () => {
  const failAt = (atMs: number) => (clock: Clock) => (done: (failed: boolean) => void) =>
    clock.at(clock.nowMs + atMs, () => done(true))
  const nothing = { opsPerSec: 0, p50Us: Number.NaN }
  expect(measure({ inflight: 3 }, failAt(5_000))).toMatchObject({ ...nothing, errors: 3 })
  expect(measure({ inflight: 3 }, failAt(60_000))).toMatchObject({ ...nothing, unfinished: 3 })
  expect(measure({ inflight: 1 }, () => (done) => done(true)).errors).toBe(2_000)
})

it("includes the latency of a call that a fault delays at the start of the window", () => {
  const stalling = (clock: Clock) => (done: (failed: boolean) => void) =>
    clock.at(clock.nowMs + (clock.nowMs === 950 ? 700 : 50), () => done(false))
  const { maxUs, completions } = measure({ inflight: 1 }, stalling, true)
  expect(maxUs).toBe(700_000)
  expect(completions.slice(18, 20)).toEqual([
    [-50, 1],
    [650, 1]
  ])
})

it("charges a stall of the generator to the calls that it delays", () => {
  const stalling = (clock: Clock) => {
    clock.at(2_000, () => (clock.nowMs += 500))
    return makeServer(clock)
  }
  expect(measure({ ratePerSec: 10 }, stalling).maxUs).toBeGreaterThan(540_000)
})

it("offers less than its rate once 50,000 calls are in flight", () => {
  const clients = new Set<number>()
  const result = measure({ ratePerSec: 30_000 }, () => (_, client) => void clients.add(client))
  expect(result).toMatchObject({ offeredPerSec: 10_000, unfinished: 50_000 })
  expect(clients.size).toBe(Math.ceil(50_000 / 512))
})

it("merges histograms instead of averaging percentiles", () => {
  const merged = summarize([count({ inflight: 1 }), count({ inflight: 50 })])
  expect(merged).toMatchObject({ opsPerSec: 120, p50Us: 500_000, meanUs: 425_000 })
})

it.each([{ inflight: 0 }, { inflight: 50_001 }, { ratePerSec: 0 }])("rejects %j", (load) => {
  expect(() => count(load)).toThrow(RangeError)
})
