/** Runs the code of docs/services/monitoring.md, and checks what the page says. */

import { readFileSync } from "node:fs"
import { context, propagation, SpanStatusCode, trace } from "@opentelemetry/api"
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks"
import {
  BasicTracerProvider,
  InMemorySpanExporter,
  SimpleSpanProcessor,
  type SpanExporter
} from "@opentelemetry/sdk-trace-base"
import Fastify from "fastify"
import { pino } from "pino"
import { type OpenMetricsContentType, Registry, register } from "prom-client"
import {
  formatMetrics,
  type MetricsSource,
  RejectedError,
  registerMetrics,
  replicated,
  type StartOptions
} from "quorate-replicated"
import { beforeAll, describe, expect, it, onTestFinished, vi } from "vitest"
import { formatRestrictedKey } from "../../src/platform-node/cluster/sharedSecret.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { findFreePorts, makeTempDir } from "../support/processes/program.ts"

const PAGE = readFileSync("docs/services/monitoring.md", "utf8")
const SLOW_MS = 30
/** The trace that was active while each seat was being booked. */
const activeTraces = new Map<string, string | undefined>()
const seats = replicated({
  name: "seats",
  state: () => ({ owners: {} as Record<string, number> }),
  commands: {
    book: ({ owners }, seat: string) => {
      if (seat in owners) throw new RejectedError("the seat is taken")
      owners[seat] = 1
      activeTraces.set(seat, trace.getActiveSpan()?.spanContext().traceId)
    },
    audit: (_, __: null) => {
      for (const untilMs = performance.now() + SLOW_MS; performance.now() < untilMs; );
    },
    fail: (_, __: null) => {
      throw new RangeError("a bug")
    }
  },
  gauges: ({ owners }) => ({ seats_booked: Object.keys(owners).length })
})
type Seats = Awaited<ReturnType<typeof seats.start>>

const startLogged = (options: StartOptions, output: pino.DestinationStream) =>
  seats.start({ ...options, logger: pino({ level: "info" }, output) })

const serveMetrics = (node: Seats, client: MetricsSource) =>
  Fastify().get("/metrics", async (_request, reply) =>
    reply.type("text/plain; version=0.0.4").send(formatMetrics(node, client))
  )

const addToRegistry = (node: Seats, client: MetricsSource) =>
  registerMetrics(register, node, client)

const enableTracing = (exporter: SpanExporter) => {
  const spanProcessors = [new SimpleSpanProcessor(exporter)]
  trace.setGlobalTracerProvider(new BasicTracerProvider({ spanProcessors }))
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
}

const checkout = (node: Pick<Seats, "commands">, seat: string) =>
  trace
    .getTracer("shop")
    .startActiveSpan("checkout", (span) => node.commands.book(seat).finally(() => span.end()))

const exporter = new InMemorySpanExporter()
const getSpans = (name: string) => exporter.getFinishedSpans().filter((it) => it.name === name)

beforeAll(() => {
  enableTracing(exporter)
  return () => void [trace, context, propagation].map((api) => api.disable())
})

interface Entry {
  readonly level: number
  readonly msg: string
  readonly [field: string]: unknown
}
const [INFO, WARN, ERROR] = [30, 40, 50]

const collect = (entries: Array<Entry>) => ({
  write: (line: string) => void entries.push(JSON.parse(line))
})

const getNoticeLevels = (entries: ReadonlyArray<Entry>) =>
  entries.filter(({ msg }) => /plaintext|impersonate/.test(msg)).map(({ level }) => level)

/** Sums the samples of a metric whose labels end with `labels`. */
const sum = (sources: ReadonlyArray<MetricsSource>, name: string, labels: string) =>
  formatMetrics(...sources)
    .split("\n")
    .filter((line) => line.startsWith(`${name}{`) && line.includes(`${labels}} `))
    .reduce((total, line) => total + Number(line.split(" ").at(-1)), 0)

const SECRET = "a long and unguessable secret"

it("a group reports its commands", async () => {
  const entries: Array<Entry> = []
  const [port] = await findFreePorts(1)
  // `127.1` is a loopback address, but Quorate does not recognize it as local.
  const addresses = (await findFreePorts(3)).map((it) => `127.1:${it}`)
  const shared = { nodes: addresses, secret: SECRET, bootstrap: true }
  const options = addresses.map((_, i) => {
    return { ...shared, id: i + 1, dataDir: makeTempDir(), metrics: i === 0 ? port : undefined }
  })
  const metricsUrl = `http://127.0.0.1:${port}/metrics`
  // These variables must not make a replica print its own logs, or export its own spans.
  vi.stubEnv("QUORATE_LOG", "text")
  vi.stubEnv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:1")
  vi.stubEnv("OTEL_TRACES_SAMPLER", "always_on")
  const bypasses = [
    vi.spyOn(globalThis, "fetch"),
    vi.spyOn(console, "log"),
    vi.spyOn(console, "error"),
    vi.spyOn(process, "emitWarning")
  ]
  onTestFinished(() => void vi.unstubAllEnvs().restoreAllMocks())
  exporter.reset()
  const nodes = await Promise.all(options.map((it) => startLogged(it, collect(entries))))
  onTestFinished(async () => void (await Promise.all(nodes.map((node) => node.stop()))))
  await nodes[0]!.read(() => {}, LONG_TIMEOUT)
  expect(exporter.getFinishedSpans()).toEqual([])

  // On a busy machine, an unplanned failover can repeat an execution.
  const waitForExecutions = (command: string) =>
    eventually(() => getSpans(`execute seats/${command}`).length > 0)

  const clientKey = formatRestrictedKey(SECRET, "client")
  const client = seats.connect({ nodes: addresses, clientKey })
  onTestFinished(client.close)
  // Every replica makes a call, so the callers include the leader and a follower.
  const callers = [...nodes, client]
  for (const [i, node] of callers.entries()) {
    exporter.reset()
    await checkout(node, `${i}A`)
    await waitForExecutions("book")
    const [[root], [call]] = [getSpans("checkout"), getSpans("seats/book")]
    const common = {
      "quorate.service": "seats",
      "quorate.command": "book",
      "quorate.outcome": "ok"
    }
    expect(call!.parentSpanContext).toEqual(root!.spanContext())
    expect(activeTraces.get(`${i}A`)).toBe(root!.spanContext().traceId)
    const replica = node === client ? undefined : i + 1
    expect(call!.attributes).toEqual({ ...common, "quorate.replica": replica })
    for (const { parentSpanContext, attributes } of getSpans("execute seats/book")) {
      const { traceId, spanId } = call!.spanContext()
      expect(parentSpanContext).toMatchObject({ traceId, spanId })
      expect(attributes).toMatchObject(common)
    }
  }

  const caller = nodes[1]!
  exporter.reset()
  await caller.commands.audit(null, LONG_TIMEOUT)
  await expect(caller.commands.book("0A", LONG_TIMEOUT)).rejects.toThrow("the seat is taken")
  await expect(caller.commands.fail(null, LONG_TIMEOUT)).rejects.toThrow("internal error")
  await expect(caller.commands.book("9A", { signal: AbortSignal.abort() })).rejects.toThrow(
    "aborted"
  )
  await waitForExecutions("fail")
  expect(getSpans("execute seats/audit")[0]!.duration[1] / 1e6).toBeGreaterThanOrEqual(SLOW_MS)
  for (const prefix of ["", "execute "]) {
    expect(getSpans(`${prefix}seats/book`)[0]).toMatchObject({
      attributes: { "quorate.outcome": "rejected", "quorate.status_code": 409 },
      status: { code: SpanStatusCode.UNSET }
    })
    expect(getSpans(`${prefix}seats/fail`)[0]).toMatchObject({
      attributes: { "quorate.outcome": "failed" },
      status: { code: SpanStatusCode.ERROR }
    })
  }

  const count = (kind: string, command: string, outcome: string) =>
    sum(callers, `quorate_command_${kind}_total`, `command="${command}",outcome="${outcome}"`)
  const countAll = (kind: string) => [
    count(kind, "book", "ok"),
    count(kind, "book", "rejected"),
    count(kind, "fail", "failed")
  ]
  expect(countAll("calls")).toEqual([callers.length, 1, 1])
  expect(count("calls", "book", "unknown")).toBe(1)
  const executions = exporter.getFinishedSpans().filter(({ name }) => name.startsWith("execute "))
  const traced = ["book", "fail"].map((it) => executions.filter(({ name }) => name.endsWith(it)))
  expect(countAll("executions").slice(1)).toEqual(traced.map(({ length }) => length))
  expect(sum([caller], "quorate_command_call_duration_seconds_sum", '"audit"')).toBeGreaterThan(
    SLOW_MS / 1_000
  )
  const { body } = await serveMetrics(nodes[0]!, client).inject("/metrics")
  const scraped = await (await fetch(metricsUrl)).text()
  onTestFinished(addToRegistry(nodes[0]!, client))
  const registered = await register.metrics()
  const listSeries = (text: string) => text.match(/^(# TYPE .*|quorate_command.*)$/gm)!.sort()
  expect(listSeries(registered)).toEqual([...new Set(listSeries(body))])
  const openMetrics = new Registry<OpenMetricsContentType>()
  openMetrics.setContentType(Registry.OPENMETRICS_CONTENT_TYPE)
  registerMetrics(openMetrics, client)
  openMetrics.clear()
  registerMetrics(openMetrics, nodes[0]!, client)
  for (const [text, calls] of [
    [body, 2],
    [registered, 2],
    [await openMetrics.metrics(), 2],
    [scraped, 1]
  ] as const) {
    expect(text).toContain(
      `quorate_command_calls_total{group="seats",command="book",outcome="ok"} ${calls}`
    )
    expect(text).toMatch(/^seats_booked\{/m)
  }
  for (const name of PAGE.match(/quorate_command_\w+/g)!) expect(body).toContain(`\n${name}{`)
  expect(body).not.toContain("process_cpu_seconds_total")

  const find = (reason: string) => entries.filter((entry) => entry["reason"] === reason)
  await eventually(() => expect(find("membership")).toHaveLength(nodes.length))
  await eventually(() => expect(find("leader change")).not.toEqual([]))
  expect(getNoticeLevels(entries)).toEqual([])
  expect(entries.filter(({ level }) => level === ERROR)[0]).toMatchObject({
    service: "seats",
    msg: "command threw an unexpected error: fail",
    err: { type: "RangeError", message: "a bug" }
  })

  const leader = find("leader change").at(-1)!["leader"] as number
  await nodes[leader - 1]!.stop()
  await nodes[leader % nodes.length]!.commands.book("9A", LONG_TIMEOUT)
  const msg = expect.stringMatching(`^leader change: node \\d \\(\\S+\\) replaced node ${leader}$`)
  await eventually(() =>
    expect(entries).toContainEqual(expect.objectContaining({ level: INFO, msg }))
  )
  expect(bypasses.flatMap((spy) => spy.mock.calls as Array<unknown>)).toEqual([[metricsUrl]])
})

it("a command runs in the trace of its call even if that trace is not sampled", async () => {
  const options = { listen: "127.0.0.1:0", dataDir: makeTempDir() }
  const node = await trace.getTracer("shop").startActiveSpan("startup", () => seats.start(options))
  onTestFinished(node.stop)
  const unsampled = { traceId: "1".repeat(32), spanId: "2".repeat(16), traceFlags: 0 }
  await context.with(trace.setSpanContext(context.active(), unsampled), () =>
    node.commands.book("U")
  )
  expect(activeTraces.get("U")).toBe(unsampled.traceId)
})

describe("the security warning", () => {
  it.each([
    { host: "127.1", security: { security: "plaintext" }, levels: [WARN] },
    { host: "127.0.0.1", security: { security: "plaintext", listen: "127.1:0" }, levels: [WARN] },
    { host: "127.0.0.1", security: {}, levels: [INFO] },
    { host: "127.0.0.1", security: { secret: SECRET }, levels: [] },
    { host: "127.0.0.1", security: { secret: SECRET, listen: "127.1:0" }, levels: [] },
    { host: "127.1", security: { secret: SECRET }, levels: [] }
  ] as const)(
    "has the levels $levels at $host with $security",
    async ({ host, security, levels }) => {
      const entries: Array<Entry> = []
      const nodes = `${host}:${await findFreePorts(1)}`
      const options = { nodes, dataDir: makeTempDir(), bootstrap: true, ...security }
      await (await startLogged(options, collect(entries))).stop()
      expect(getNoticeLevels(entries)).toEqual(levels)
    }
  )
})
