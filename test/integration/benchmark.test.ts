/** Checks which calls the load generator measures, and when the measurement starts and ends. */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { LatencyHistogram, LoadGenerator, warmUp } from "#internal/platform-node"
import { Benchmark } from "../../src/platform-node/index.ts"

it("LoadGenerator counts calls that start while it measures, and waits for them", async () => {
  const ends: Array<(failed: boolean) => void> = []
  const loop = new LoadGenerator({ inflight: 2, warmupSeconds: 1 }, (done) => void ends.push(done))
  void loop.warmUp()
  assert.lengthOf(ends, 64)
  loop.startMeasuring()
  let waited = true
  const some = loop.waitForSample().then(() => (waited = false))
  // The first call belongs to the warm-up. Its completion starts the first measured call.
  ends[0]!(false)
  await Promise.resolve()
  assert.isTrue(waited)
  ends[64]!(false)
  await some
  const measured = loop.finishMeasuring()
  ends[65]!(false)
  assert.deepInclude(await measured, { operations: 2, errors: 0 })
})

it("LoadGenerator settles after earlier calls end, and times only measured calls", async () => {
  const ends: Array<(failed: boolean) => void> = []
  const loop = new LoadGenerator({ inflight: 2, warmupSeconds: 1 }, (done) => void ends.push(done))
  let isSettled = false
  const settled = loop.settle().then(() => (isSettled = true))
  assert.lengthOf(ends, 2)
  ends[0]!(false)
  await Promise.resolve()
  assert.isFalse(isSettled)
  ends[1]!(false)
  await settled
  loop.startMeasuring()
  for (const end of ends.slice(2)) end(false)
  const measured = loop.finishMeasuring()
  for (const end of ends.slice(4)) end(false)
  const { operations, elapsedUs, meanUs } = await measured
  assert.deepStrictEqual([operations, elapsedUs], [2, meanUs])
})

it("warmUp uses 64 calls in flight, then the target, until throughput is stable", async () => {
  const asked: Array<number> = []
  const options = { inflight: 1, warmupSeconds: 0.04 }
  const even = (inflight: number) => {
    asked.push(inflight)
    return performance.now()
  }
  assert.isTrue(await warmUp(options, even))
  assert.deepStrictEqual([...new Set(asked)], [64, 1])
  assert.isFalse(await warmUp(options, () => 0))
})

it("LoadGenerator rejects a concurrency or a rate of zero", () => {
  const make = (options: object) => () =>
    new LoadGenerator({ inflight: 1, warmupSeconds: 1, ...options }, () => {})
  assert.throws(make({ inflight: 0 }), /expected inflight >= 1/)
  assert.throws(make({ ratePerSec: 0 }), /ratePerSec > 0, got 1 and 0/)
})

it("LatencyHistogram reports percentiles to within 0.1%", () => {
  const durations = new LatencyHistogram()
  for (let us = 1; us <= 10_000; us++) durations.add(us * 1000)
  const { meanUs, p50Us, p99Us, p999Us, maxUs } = durations.latencies()
  for (const [found, expected] of [
    [p50Us, 5_000],
    [p99Us, 9_900],
    [p999Us, 9_990]
  ] as const)
    assert.approximately(found, expected, expected / 1000)
  assert.deepStrictEqual([meanUs, maxUs], [5_000.5, 10_000])
})

it.live("Benchmark.run counts failed calls separately", () =>
  Effect.gen(function* () {
    let calls = 0
    const call = Effect.suspend(() => (++calls % 2 === 0 ? Effect.fail("no") : Effect.yieldNow))
    const options = { ratePerSec: 1000, warmup: 50, duration: "200 millis" } as const
    const { operations, errors, p50Us, opsPerSec } = yield* Benchmark.run(call, options)
    assert.isAbove(operations, 0)
    assert.isAbove(errors, 0)
    assert.isAbove(p50Us, 0)
    assert.isAbove(opsPerSec, 0)
  })
)

it.effect("Benchmark.run rejects a negative or infinite duration", () =>
  Effect.gen(function* () {
    const getDefect = (options: Parameters<typeof Benchmark.run>[1]) =>
      Benchmark.run(Effect.void, options).pipe(
        Effect.catchDefect(Effect.succeed),
        Effect.map(String)
      )
    assert.include(yield* getDefect({ warmup: -1 }), "invalid warmup -1 ms")
    assert.include(yield* getDefect({ duration: "Infinity" }), 'invalid duration "Infinity"')
  })
)
