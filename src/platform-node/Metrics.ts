/** An HTTP endpoint for Prometheus metrics and health checks. */
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http"
import type { AddressInfo, Socket } from "node:net"
import { hostname } from "node:os"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import type * as Layer from "effect/Layer"
import { MetricRegistry } from "effect/Metric"
import { getErrorMessage } from "../base/errorMessage.ts"
import { VERSION } from "../base/version.ts"
import { MetricsError } from "../group/errors.ts"
import { layerExporter } from "../runtime/telemetry/metricsRegistry.ts"
import { toSingleLine } from "../runtime/telemetry/rateLimitedLog.ts"
import type { Metric } from "../telemetry/metrics.ts"
import { formatPrometheus, PROMETHEUS_CONTENT_TYPE } from "../telemetry/prometheusText.ts"
import type { Metrics } from "../telemetry/registry.ts"
import { formatDebugReport, isAllowedHostHeader, isLoopback } from "./debugPage.ts"
import { getListenHint } from "./files/systemError.ts"
import { formatNetworkError, splitHostPort } from "./http2/http2Sessions.ts"

/** @inline */
interface PrometheusOptions {
  /**
   * A port on 127.0.0.1, or a `host:port` address such as `"0.0.0.0:9100"` or `"[::]:9100"`. Port 0
   * selects a free port, which `onListening` reports. The endpoint has no authentication.
   */
  readonly listen: number | string
  /**
   * The readiness check. `/readyz` responds with 200 if this Effect succeeds within one second, and
   * with 503 otherwise.
   * @defaultValue checks that this process's nodes can reach a quorum and have caught up with it
   */
  readonly ready?: Effect.Effect<unknown, unknown>
  /** Receives the metrics URL, such as `http://127.0.0.1:9464/metrics`, once the server listens. */
  readonly onListening?: (url: string) => void
}

/** The maximum number of open connections. Beyond it, the least recently used is closed. */
const CONNECTIONS_MAX = 16
/** The timeout for receiving a request. */
const REQUEST_MS_MAX = 5_000
/** The timeout of the readiness check, which matches the default for Kubernetes probes. */
const READY_MS_MAX = 1_000

/**
 * Starts an HTTP server for metrics and health checks, which runs until the layer's scope closes.
 * Provide this layer to the nodes and clients that should report metrics. One server per process is
 * enough, because labels distinguish the nodes.
 *
 * - `/metrics` returns Quorate's metrics and the application's `effect/Metric` metrics in the
 *   Prometheus text format.
 * - `/healthz` is a liveness probe, which succeeds as long as the process responds.
 * - `/readyz` is a readiness probe; see the `ready` option.
 * - `/debug` returns the report that `quorate debug` prints, to clients on the same machine only.
 *
 * The layer fails with `MetricsError` if the address is invalid or cannot be bound.
 *
 * @example
 * ```ts
 * import { Layer } from "effect"
 * import { Metrics, runMain } from "quorate/platform-node"
 *
 * declare const Server: Layer.Layer<never>
 *
 * Server.pipe(Layer.provide(Metrics.layerPrometheus({ listen: 9100 })), Layer.launch, runMain)
 * ```
 */
export const layerPrometheus = (options: PrometheusOptions): Layer.Layer<never, MetricsError> =>
  layerExporter(
    Effect.fnUntraced(function* (metrics) {
      const context = yield* Effect.context<never>()
      metrics.add(readProcessMetrics)
      const { ready = checkReplicasReady(metrics), onListening } = options
      const scrape = oncePerTurn(() => formatAllMetrics(metrics, context))
      const debug = oncePerTurn(() => formatDebugReport(metrics))
      const pages = new Map<string, PageHandler>([
        ["/metrics", async () => ({ text: await scrape(), type: PROMETHEUS_CONTENT_TYPE })],
        ["/healthz", async () => ({ text: "ok\n" })],
        ["/readyz", makeReadyHandler(ready)],
        ["/debug", async (isLocal) => (isLocal ? { text: await debug() } : LOOPBACK_ONLY)]
      ])
      const names = () => [
        hostname(),
        String(options.listen).replace(/:\d+$/, ""),
        ...[...metrics.nodes].flatMap(({ config }) => Object.values(config.nodes).map(getHost))
      ]
      const site = { pages, isAllowedHost: (host?: string) => isAllowedHostHeader(host, names()) }
      const server = yield* Effect.acquireRelease(listen(site, options), close)
      const { address, port, family } = server.address() as AddressInfo
      const host = family === "IPv6" ? `[${address}]` : address
      onListening?.(`http://${host}:${port}/metrics`)
    })
  )

/** Formats Quorate's metrics, followed by the application's metrics from Effect's registry. */
const formatAllMetrics = async (metrics: Metrics, context: Context.Context<never>) => {
  const own = metrics.read()
  const text = formatPrometheus(own)
  // A name may appear only once, and `Telemetry.layerEffectMetrics` registers copies with Effect.
  const names = new Set(own.map(({ name }) => name))
  const others = [...Context.get(context, MetricRegistry)].filter(([, { id }]) => !names.has(id))
  if (others.length === 0) return text
  // Import the formatter lazily, because it loads Effect's HTTP server.
  const { formatUnsafe } = await import("effect/observability/PrometheusMetrics")
  return text + formatUnsafe(Context.add(context, MetricRegistry, new Map(others)))
}

/**
 * Shares one rendering among the requests of an event-loop turn. A single packet can carry
 * thousands of pipelined requests, and the application's gauges may be expensive.
 */
const oncePerTurn = (render: () => string | Promise<string>): (() => Promise<string>) => {
  let next: Promise<string> | undefined
  return () =>
    (next ??= new Promise((turn) => setImmediate(turn)).then(() => {
      next = undefined
      return render()
    }))
}

const getHost = (address: string): string => splitHostPort(address).host

interface HttpRoutes {
  readonly pages: ReadonlyMap<string, PageHandler>
  /** Returns true if requests with this `Host` header may be served. */
  readonly isAllowedHost: (host?: string) => boolean
}
interface HttpResponse {
  readonly text: string
  /** Default: 200. */
  readonly status?: number
  readonly type?: string
}
/** @param isLocal whether the request came from this machine */
type PageHandler = (isLocal: boolean) => Promise<HttpResponse>

const UNKNOWN_HOST: HttpResponse = {
  status: 421,
  text: "unknown host name: use the IP address or a host name from the group file\n"
}
/** The debug report is restricted because its log lines may identify the application's users. */
const LOOPBACK_ONLY: HttpResponse = {
  status: 403,
  text: "forbidden: this endpoint is available only from localhost\n"
}

const checkReplicasReady = (metrics: Metrics): Effect.Effect<void, string> =>
  Effect.suspend(() => {
    const unready = metrics.getNotReadyReason()
    return unready === undefined ? Effect.void : Effect.fail(unready)
  })

/** Creates the `/readyz` handler. Concurrent requests share one run of the check. */
const makeReadyHandler = (ready: Effect.Effect<unknown, unknown>): PageHandler => {
  const check = ready.pipe(
    Effect.timeoutOrElse({
      duration: READY_MS_MAX,
      orElse: () => Effect.fail(`readiness check timed out after ${READY_MS_MAX} ms`)
    }),
    Effect.match({
      onSuccess: (): HttpResponse => ({ text: "ready\n" }),
      onFailure: (error) => ({
        status: 503,
        text: `not ready: ${toSingleLine(getErrorMessage(error))}\n`
      })
    })
  )
  let pendingCheck: Promise<HttpResponse> | undefined
  return () => (pendingCheck ??= Effect.runPromise(check).finally(() => (pendingCheck = undefined)))
}

const listen = (
  site: HttpRoutes,
  { listen: at }: PrometheusOptions
): Effect.Effect<Server, MetricsError> =>
  Effect.callback((resume) => {
    const [, host = "127.0.0.1", port] = /^(?:\[?([^[\]]+)\]?:)?(\d+)$/.exec(String(at)) ?? []
    const isAddress = port !== undefined && Number(port) <= PORT_MAX
    const location = `metrics at ${isAddress ? `${host}:${port}` : at}`
    const fail = (reason: string, hint: string): void =>
      resume(Effect.fail(new MetricsError({ location, reason, hint })))
    if (!isAddress)
      return fail("invalid address", 'expected a port or "host:port", such as 0.0.0.0:9100')
    const options = { requestTimeout: REQUEST_MS_MAX, headersTimeout: REQUEST_MS_MAX }
    const server = createServer(options, (request, response) => void serve(site, request, response))
    const socketsByLastUse = new Set<Socket>()
    const touch = (socket: Socket): void => {
      socketsByLastUse.delete(socket)
      socketsByLastUse.add(socket)
    }
    server.on("connection", (socket) => {
      touch(socket)
      socket.once("close", () => socketsByLastUse.delete(socket))
      // Evict instead of rejecting, so that idle connections cannot lock out a probe.
      if (socketsByLastUse.size > CONNECTIONS_MAX) [...socketsByLastUse][0]!.destroy()
    })
    server.on("request", ({ socket }) => touch(socket))
    // Only a startup error fails the layer. A later error, such as EMFILE, affects a single
    // connection and is ignored, because `resume` has no effect after its first call.
    server.on("error", (error) =>
      fail(formatNetworkError(error), getListenHint(error, "use a different port"))
    )
    server.listen(Number(port), host, () => resume(Effect.succeed(server)))
  })

const PORT_MAX = 65_535

const close = (server: Server): Effect.Effect<void> =>
  Effect.callback((resume) => {
    server.close(() => resume(Effect.void))
    server.closeAllConnections()
  })

const serve = async (
  { pages, isAllowedHost }: HttpRoutes,
  { url = "", method, socket, headers }: IncomingMessage,
  response: ServerResponse
): Promise<void> => {
  if (!isAllowedHost(headers.host)) return sendResponse(response, UNKNOWN_HOST)
  const page = pages.get(url.split("?")[0]!)
  if (page === undefined)
    return sendResponse(response, {
      status: 404,
      text: `not found; available endpoints: ${[...pages.keys()].join(", ")}\n`
    })
  if (method !== "GET" && method !== "HEAD") {
    response.setHeader("allow", "GET, HEAD")
    return sendResponse(response, { status: 405, text: "method not allowed: use GET or HEAD\n" })
  }
  const text = (error: unknown) => `failed to read metrics: ${getErrorMessage(error)}\n`
  sendResponse(
    response,
    await page(isLoopback(socket.remoteAddress)).catch((error) => ({
      status: 500,
      text: text(error)
    }))
  )
}

const sendResponse = (
  response: ServerResponse,
  { status = 200, text, type = "text/plain; charset=utf-8" }: HttpResponse
): void => {
  // Node.js omits the body from a response to a HEAD request.
  response.writeHead(status, { "content-type": type, "content-length": Buffer.byteLength(text) })
  response.end(text)
}

/** Reads the build information, and process metrics under their conventional Prometheus names. */
const readProcessMetrics = (): ReadonlyArray<Metric> => {
  const { user, system } = process.cpuUsage()
  const gauge = (name: string, help: string, value: number): Metric => ({
    name,
    help,
    type: "gauge",
    samples: [{ labels: {}, value }]
  })
  return [
    {
      name: "quorate_build_info",
      help: "Always 1, labeled with the Quorate version.",
      type: "gauge",
      samples: [{ labels: { version: VERSION }, value: 1 }]
    },
    {
      name: "process_cpu_seconds_total",
      help: "Total user and system CPU time in seconds.",
      type: "counter",
      samples: [{ labels: {}, value: (user + system) / 1e6 }]
    },
    gauge(
      "process_resident_memory_bytes",
      "Resident memory size in bytes.",
      process.memoryUsage.rss()
    ),
    gauge(
      "process_start_time_seconds",
      "Start time of the process, as Unix time in seconds.",
      Math.round(Date.now() / 1000 - process.uptime())
    )
  ]
}
