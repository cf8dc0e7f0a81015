import { assert, describe, it } from "@effect/vitest"
import { Effect, Layer, Logger, Metric } from "effect"
import { TestClock } from "effect/testing"
import { Histogram, makeCounter, makeGauge } from "../../telemetry/metrics.ts"
import { Metrics } from "../../telemetry/registry.ts"
import { layerEffectMetrics, layerMetrics } from "./Telemetry.ts"

const copying = (metrics: Metrics) =>
  layerEffectMetrics({ interval: "1 second" }).pipe(Layer.provide(layerMetrics(metrics)))
const nextCopy = Effect.andThen(TestClock.adjust("1 second"), Metric.snapshot)
const isolated = <A>(test: Effect.Effect<A>) =>
  Effect.provideService(test, Metric.MetricRegistry, new Map())
const labels = { node: "1" }

describe("Telemetry.layerEffectMetrics", () => {
  it.effect("copies counters, gauges and histograms with their labels", () => {
    const metrics = new Metrics()
    const latency = new Histogram([1, 2, 4, 8])
    for (const value of [1.5, 3, 3]) latency.add(value)
    metrics.add(() => [
      makeCounter("a_total", "A.", [{ labels, value: 7 }]),
      makeGauge("b", "B.", [{ labels, value: -2 }]),
      { name: "c_seconds", help: "C.", type: "histogram", samples: [latency.read(labels)] }
    ])
    return Effect.gen(function* () {
      const copies = yield* nextCopy
      assert.deepStrictEqual(
        copies.map(({ id, type, description, attributes }) => [id, type, description, attributes]),
        [
          ["a_total", "Counter", "A.", labels],
          ["b", "Gauge", "B.", labels],
          ["c_seconds", "Histogram", "C.", labels]
        ]
      )
      const cumulative = [0, 1, 3, 3, 3]
      const buckets = [1, 2, 4, 8, Infinity].map((bound, i) => [bound, cumulative[i]])
      assert.deepStrictEqual<unknown>(
        copies.map(({ state }) => state),
        [
          { count: 7, incremental: true },
          { value: -2 },
          { buckets, count: 3, sum: 7.5, min: 1, max: 4 }
        ]
      )
    }).pipe(Effect.provide(copying(metrics)), isolated)
  })

  it.effect("follows the values, and removes a series when its source or the layer ends", () =>
    Effect.gen(function* () {
      const metrics = new Metrics()
      let value = 0
      const stop = metrics.add(() => [makeGauge("a", "A.", [{ labels, value: ++value }])])
      metrics.add(() => [makeGauge("b", "B.", [{ labels, value: 0 }])])
      yield* Effect.gen(function* () {
        assert.deepStrictEqual((yield* nextCopy)[0]!.state, { value: 1 })
        assert.deepStrictEqual((yield* nextCopy)[0]!.state, { value: 2 })
        stop()
        assert.strictEqual((yield* nextCopy).map(({ id }) => id).join(), "b")
      }).pipe(Effect.provide(copying(metrics)))
      assert.isEmpty(yield* Metric.snapshot)
    }).pipe(isolated)
  )

  it.effect.each([0, "1 sec" as never])("dies at startup if the interval is %j", (interval) =>
    Effect.gen(function* () {
      const started = Effect.provide(Effect.void, layerEffectMetrics({ interval }))
      const defect = yield* Effect.catchDefect(started, Effect.succeed)
      assert.match(String(defect), /^RangeError: invalid interval (0 ms|"1 sec"): expected more/)
    })
  )

  it.effect("logs a source that throws, and continues to copy", () => {
    const metrics = new Metrics()
    const lines: Array<string> = []
    const logger = Logger.layer([Logger.make(({ message }) => lines.push(String(message)))])
    metrics.add(() => {
      if (lines.length === 0) throw new Error("broken gauge")
      return [makeGauge("a", "A.", [{ labels, value: 1 }])]
    })
    return Effect.gen(function* () {
      assert.isEmpty(yield* nextCopy)
      assert.lengthOf(yield* nextCopy, 1)
      assert.deepStrictEqual(lines, ["failed to read metrics"])
    }).pipe(Effect.provide(Layer.provide(copying(metrics), logger)), isolated)
  })
})
