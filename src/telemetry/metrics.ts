/**
 * The metric types. Nodes and clients only increment plain counters, and labeled samples are built
 * when a monitoring system reads the registry.
 *
 * This file is the starting point for src/telemetry, which observes nodes and clients without doing
 * any I/O. src/runtime/telemetry connects it to Effect. The directory has four parts:
 *
 * - Metrics. replicaMetrics.ts, clientMetrics.ts and diskLatency.ts produce them, registry.ts
 *   collects them, and prometheusText.ts formats them.
 * - Health. replicaMonitor.ts samples a node periodically, and reports leader changes, unreachable
 *   peers and the causes of slow calls.
 * - Traces. replicaTraces.ts gathers the events of each traced call, which become spans.
 * - The event log. eventRecorders.ts and recordHandlers.ts append events to the ring buffer in
 *   eventLog.ts, abbreviating values with json.ts. recordedRun.ts saves the events, runPage.ts
 *   embeds them in the trace viewer (gen/page.ts), and formatInstance.ts labels their instances.
 *
 * The classes that observe a node share four hooks. The node's protocol engine consumes one input
 * at a time: `before` receives that input, and `after` receives the outputs that it caused. `sent`
 * and `replied` run when a message or a reply leaves the node, which may be after a disk write.
 */
import { assert } from "../base/assert.ts"

/** The Prometheus labels of a sample, by name. */
export type Labels = { readonly [name: string]: string }

/** The value of a counter or gauge for one set of labels. */
export interface Sample {
  /** The labels that identify the time series. */
  readonly labels: Labels
  /** The current value. */
  readonly value: number
}
/** The buckets of a histogram for one set of labels. */
export interface HistogramSample {
  /** The labels that identify the time series. */
  readonly labels: Labels
  /** The inclusive upper bound of each bucket, in ascending order. */
  readonly bounds: ReadonlyArray<number>
  /**
   * The number of values in each bucket, followed by the number of values above the last bound. The
   * counts are not cumulative.
   */
  readonly counts: ReadonlyArray<number>
  /** The sum of all observed values. */
  readonly sum: number
}

/**
 * A counter, gauge or histogram in the Prometheus data model, with one sample per set of labels.
 */
export type Metric = {
  /**
   * The name, made of letters, digits and `_`. It ends in its unit, or in `_total` for a counter.
   */
  readonly name: string
  /** A one-line description. */
  readonly help: string
} & (
  | { readonly type: "counter" | "gauge"; readonly samples: ReadonlyArray<Sample> }
  | { readonly type: "histogram"; readonly samples: ReadonlyArray<HistogramSample> }
)

/**
 * The default histogram bounds in seconds, with three buckets per decade.
 * @source https://prometheus.io/docs/practices/histograms
 */
export const LATENCY_BOUNDS_SEC: ReadonlyArray<number> = [
  0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10
]

/** A histogram with fixed buckets, so that adding a value costs only a few comparisons. */
export class Histogram {
  private readonly bounds: ReadonlyArray<number>
  private readonly counts: Float64Array
  private sum = 0

  constructor(bounds: ReadonlyArray<number> = LATENCY_BOUNDS_SEC) {
    assert(
      bounds.every((bound, i) => i === 0 || bound > bounds[i - 1]!),
      "histogram bounds must be strictly increasing"
    )
    this.bounds = bounds
    this.counts = new Float64Array(bounds.length + 1)
  }

  add(value: number): void {
    const { bounds } = this
    let i = 0
    while (i < bounds.length && value > bounds[i]!) i++
    this.counts[i]!++
    this.sum += value
  }

  read(labels: Labels): HistogramSample {
    return { labels, bounds: this.bounds, counts: [...this.counts], sum: this.sum }
  }
}

export type Counts = { readonly [key: string]: number }

type MetricFactory = (name: string, help: string, samples: ReadonlyArray<Sample>) => Metric
export const makeCounter: MetricFactory = (name, help, samples) => ({
  name,
  help,
  type: "counter",
  samples
})
export const makeGauge: MetricFactory = (name, help, samples) => ({
  name,
  help,
  type: "gauge",
  samples
})

/** Creates one sample per entry in `counts`, with the entry's key as the value of `label`. */
export const toSamples = (counts: Counts, label: string, labels: Labels): ReadonlyArray<Sample> =>
  Object.entries(counts).map(([key, value]) => ({ labels: { ...labels, [label]: key }, value }))

/**
 * Combines metrics that have the same name, such as the metrics of two clients. Samples with equal
 * labels are summed, except for timestamps, of which the earliest is kept.
 */
export const mergeMetrics = (metrics: ReadonlyArray<Metric>): ReadonlyArray<Metric> => {
  const byName = new Map<string, Metric>()
  for (const metric of metrics) {
    const known = byName.get(metric.name)
    byName.set(metric.name, known === undefined ? metric : concatSamples(known, metric))
  }
  return [...byName.values()].map(sumSamples).sort((a, b) => (a.name < b.name ? -1 : 1))
}

const concatSamples = (a: Metric, b: Metric): Metric => {
  assert(a.type === b.type, "metrics with the same name must have the same type")
  return { ...a, samples: [...a.samples, ...b.samples] } as Metric
}

const sumSamples = (metric: Metric): Metric =>
  metric.type === "histogram"
    ? { ...metric, samples: mergeByLabels(metric.samples, addHistograms) }
    : {
        ...metric,
        samples: mergeByLabels(metric.samples, isTimestamp(metric) ? pickEarlier : addSamples)
      }

const isTimestamp = ({ name }: Metric): boolean => name.endsWith("_timestamp_seconds")

const mergeByLabels = <S extends { readonly labels: Labels }>(
  samples: ReadonlyArray<S>,
  add: (a: S, b: S) => S
): ReadonlyArray<S> => {
  const byLabels = new Map<string, S>()
  for (const sample of samples) {
    const key = JSON.stringify(Object.entries(sample.labels).sort())
    const known = byLabels.get(key)
    byLabels.set(key, known === undefined ? sample : add(known, sample))
  }
  return [...byLabels.values()]
}
const addSamples = (a: Sample, b: Sample): Sample => ({ ...a, value: a.value + b.value })
const pickEarlier = (a: Sample, b: Sample): Sample => (a.value < b.value ? a : b)
const addHistograms = (a: HistogramSample, b: HistogramSample): HistogramSample => {
  assert(a.bounds.length === b.bounds.length, "merged histograms must have the same bounds")
  return { ...a, counts: a.counts.map((n, i) => n + b.counts[i]!), sum: a.sum + b.sum }
}
