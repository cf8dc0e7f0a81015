/**
 * Copies Quorate's metrics to Effect's registry. Nodes do not update `effect/Metric` metrics
 * directly, because one update costs about as much as processing a vote.
 */
import type * as Context from "effect/Context"
import * as EffectMetric from "effect/Metric"
import type { HistogramSample, Metric } from "../../telemetry/metrics.ts"

/** The time series that are currently registered with Effect. */
export class EffectMetricCopies {
  private readonly context: Context.Context<never>
  private registrations: ReadonlyArray<EffectMetric.Registration> = []

  constructor(context: Context.Context<never>) {
    this.context = context
  }

  /** Replaces all copies, so that the series of a node that has stopped disappear. */
  replace(metrics: ReadonlyArray<Metric>): void {
    for (const registration of this.registrations) registration.remove()
    this.registrations = metrics.flatMap((metric) => this.registerSeries(metric))
  }

  private registerSeries(metric: Metric): ReadonlyArray<EffectMetric.Registration> {
    const { name, help: description } = metric
    if (metric.type === "histogram") {
      return metric.samples.map((sample) => {
        const options = { description, attributes: sample.labels, boundaries: sample.bounds }
        return this.register(EffectMetric.histogram(name, options), toHistogramState(sample))
      })
    }
    return metric.samples.map(({ labels: attributes, value }) => {
      const options = { description, attributes }
      return metric.type === "gauge"
        ? this.register(EffectMetric.gauge(name, options), { value })
        : this.register(EffectMetric.counter(name, options), { count: value, incremental: true })
    })
  }

  private register<State>(metric: EffectMetric.Metric<number, State>, state: State) {
    const hooks = { get: () => state, update: () => {}, modify: () => {} }
    return EffectMetric.registerUnsafe(metric, this.context, hooks)
  }
}

const toHistogramState = (sample: HistogramSample): EffectMetric.HistogramState => {
  const { bounds, counts, sum } = sample
  let count = 0
  const buckets = counts.map((n, i): [number, number] => [bounds[i] ?? Infinity, (count += n)])
  // Quorate does not record extremes, so report the tightest known bounds. No value is negative,
  // which makes the sum an upper bound.
  const min = bounds[counts.findIndex((n) => n > 0) - 1] ?? 0
  const max = Math.min(bounds[counts.findLastIndex((n) => n > 0)] ?? sum, sum)
  return { buckets, count, sum, min, max }
}
