/**
 * Formats metrics in the Prometheus text exposition format.
 * @source https://prometheus.io/docs/instrumenting/exposition_formats, "Text-based format" 0.0.4
 */
import type { HistogramSample, Metric, Sample } from "./metrics.ts"

export const PROMETHEUS_CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"

export const formatPrometheus = (metrics: ReadonlyArray<Metric>): string =>
  metrics.map((metric) => `${formatMetric(metric)}\n`).join("")

const formatMetric = (metric: Metric): string => {
  const { name, help, type } = metric
  const head = [`# HELP ${name} ${escapeHelp(help)}`, `# TYPE ${name} ${type}`]
  const lines =
    metric.type === "histogram"
      ? metric.samples.flatMap((sample) => formatHistogram(name, sample))
      : metric.samples.map((sample) => formatSample(name, sample))
  return [...head, ...lines].join("\n")
}

/** A histogram has cumulative buckets, a sum and a count. */
const formatHistogram = (
  name: string,
  { labels, bounds, counts, sum }: HistogramSample
): ReadonlyArray<string> => {
  let cumulativeCount = 0
  const buckets = counts.map((count, i) => {
    cumulativeCount += count
    const le = i < bounds.length ? String(bounds[i]) : "+Inf"
    return formatSample(`${name}_bucket`, { labels: { ...labels, le }, value: cumulativeCount })
  })
  return [
    ...buckets,
    formatSample(`${name}_sum`, { labels, value: sum }),
    formatSample(`${name}_count`, { labels, value: cumulativeCount })
  ]
}

const formatSample = (name: string, { labels, value }: Sample): string => {
  const pairs = Object.entries(labels).map(([label, text]) => `${label}="${escapeLabel(text)}"`)
  return `${name}${pairs.length === 0 ? "" : `{${pairs.join(",")}}`} ${formatNumber(value)}`
}

const formatNumber = (value: number): string => {
  if (Number.isNaN(value)) return "NaN"
  if (Number.isFinite(value)) return String(value)
  return value > 0 ? "+Inf" : "-Inf"
}
const escapeHelp = (text: string): string => text.replaceAll("\\", "\\\\").replaceAll("\n", "\\n")
const escapeLabel = (text: string): string => escapeHelp(text).replaceAll('"', '\\"')
