/** Exports the metrics of any number of replicas and remote clients together. */

import { Telemetry } from "quorate"
import { formatPrometheus, listSeries } from "./internal/node.ts"

/** A replica or a remote client. */
export interface MetricsSource {
  /** Collects the metrics for {@link formatMetrics} and {@link registerMetrics}. */
  readonly "~metrics": () => ReadonlyArray<unknown>
}

/** The application exports the metrics of the process itself. */
const readMetrics = (sources: ReadonlyArray<MetricsSource>): ReadonlyArray<Telemetry.Metric> => {
  const registry = new Telemetry.Metrics()
  for (const it of sources) registry.add(() => it["~metrics"]() as ReadonlyArray<Telemetry.Metric>)
  return registry.read().filter(({ name }) => !name.startsWith("process_"))
}

/**
 * Returns the metrics of replicas and remote clients in the Prometheus text format, for your
 * application's metrics endpoint. They include each service's `gauges`, but no process metrics.
 * Series with the same labels, such as those of two clients of one service, are summed.
 *
 * @example
 * ```ts
 * import { createServer } from "node:http"
 * import { formatMetrics, type Replica, type ServiceClient } from "quorate-replicated"
 *
 * declare const orders: Replica<object, object>
 * declare const stock: ServiceClient<object, object>
 *
 * createServer((_, response) => response.end(formatMetrics(orders, stock))).listen(9464)
 * ```
 */
export const formatMetrics = (...sources: ReadonlyArray<MetricsSource>): string =>
  formatPrometheus(readMetrics(sources))

/**
 * The part of a `prom-client` registry that {@link registerMetrics} uses.
 * @inline
 */
interface Registry {
  registerMetric(metric: never): void
  getSingleMetric(name: string): unknown
}

/** What has been added to a registry. A registry accepts each name only once. */
interface Registration {
  readonly sources: Set<MetricsSource>
  readonly metrics: WeakSet<object>
}
const registrations = new WeakMap<Registry, Registration>()

/**
 * Adds the metrics that {@link formatMetrics} would return to a `prom-client` registry. Call
 * it again for further replicas and clients. A metric that is new since the last scrape, such as a
 * new entry of `gauges`, is exported from the next scrape on.
 *
 * @returns a function that removes these sources' series from the registry
 * @throws Error if the registry already has another metric with one of the names
 * @example
 * ```ts
 * import { register } from "prom-client"
 * import { type Replica, registerMetrics } from "quorate-replicated"
 *
 * declare const orders: Replica<object, object>
 *
 * registerMetrics(register, orders)
 * ```
 */
export const registerMetrics = (
  registry: Registry,
  ...sources: ReadonlyArray<MetricsSource>
): (() => void) => {
  const registration = registrations.get(registry) ?? { sources: new Set(), metrics: new WeakSet() }
  registrations.set(registry, registration)
  // A scrape requests all metrics in one turn, so they share one reading.
  let reading: ReadonlyArray<Telemetry.Metric> | undefined
  const read = (): ReadonlyArray<Telemetry.Metric> => {
    if (reading !== undefined) return reading
    reading = readMetrics([...registration.sources])
    queueMicrotask(() => (reading = undefined))
    for (const { name, help, type } of reading) {
      if (registration.metrics.has(registry.getSingleMetric(name) as object)) continue
      // For OpenMetrics, the registry removes `_total` from a counter's name, and adds it itself.
      const get = async () => {
        const current = read().find((it) => it.name === name)
        const values = (current ? listSeries(current) : []).map(({ name: series, ...sample }) =>
          series === name ? sample : { ...sample, metricName: series }
        )
        return { name: metric.name, help, type, aggregator: "sum", values }
      }
      const metric = { name, help, type, get, reset: () => {} }
      registry.registerMetric(metric as never)
      registration.metrics.add(metric)
    }
    return reading
  }
  for (const source of sources) registration.sources.add(source)
  read()
  return () => {
    for (const source of sources) registration.sources.delete(source)
  }
}
