/** Runs the code samples in docs/operations/observability.md. */
import { readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { assert, describe, it } from "@effect/vitest"
import { Effect, Layer, Metric } from "effect"
import { FetchHttpClient } from "effect/http"
import { OtlpMetrics, OtlpSerialization, OtlpTracer } from "effect/observability"
import { TestClock } from "effect/testing"
import { Quorum, Telemetry } from "quorate"
import { Metrics, NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { findFreePorts, makeTempDir } from "../support/processes/program.ts"
import { otlpCollector } from "../support/telemetry/otlpCollector.ts"
import { parseExposition } from "../support/telemetry/prometheusParser.ts"

const scrapedNode = (groupFile: string, id: number, port: number) =>
  Replica.layer(Bracha).pipe(
    Layer.provide(NodeGroup.layerMember(groupFile, id)),
    Layer.provide(Metrics.layerPrometheus({ listen: port }))
  )

/** Exports the metrics of the application and its nodes to an OpenTelemetry collector. */
const otlpMetrics = (collector: string, serviceName: string) =>
  OtlpMetrics.layer({ url: `${collector}/v1/metrics`, resource: { serviceName } }).pipe(
    Layer.provide(Layer.merge(OtlpSerialization.layerJson, FetchHttpClient.layer)),
    Layer.provideMerge(Telemetry.layerEffectMetrics())
  )

const eventLog = new Telemetry.EventLog()
const recordedNode = (groupFile: string, id: number) =>
  Replica.layer(Bracha).pipe(
    Layer.provide(NodeGroup.layerMember(groupFile, id)),
    Layer.provide(Telemetry.layerEventLog(eventLog))
  )
const save = (file: string) =>
  writeFileSync(file, Telemetry.serializeRun({ title: "what happened", events: eventLog.events() }))

/** Exports traces to an OpenTelemetry collector, such as http://127.0.0.1:4318. */
const openTelemetry = (collector: string, serviceName: string) =>
  OtlpTracer.layer({ url: `${collector}/v1/traces`, resource: { serviceName } }).pipe(
    Layer.provide(Layer.merge(OtlpSerialization.layerJson, FetchHttpClient.layer))
  )
const tracedNode = (groupFile: string, id: number, collector: string) =>
  Replica.layer(Bracha).pipe(
    Layer.provide(NodeGroup.layerMember(groupFile, id)),
    Layer.provide(openTelemetry(collector, `node ${id}`))
  )
const tracedCalls = (groupFile: string, collector: string) =>
  ReliableBroadcast.use((rb) => rb.broadcast({ text: "a" })).pipe(
    Effect.provide(ReliableBroadcast.layer.pipe(Layer.provide(NodeGroup.layerFile(groupFile)))),
    Effect.provide(openTelemetry(collector, "client")),
    // Traces every call that has no parent span. The default rate is 1%.
    Effect.provide(Telemetry.layerSampleRate(1))
  )

/** Writes a group file for four nodes on free ports. */
const writeGroup = async (): Promise<{ readonly folder: string; readonly file: string }> => {
  const folder = makeTempDir()
  const ports = await findFreePorts(4)
  const nodes = ports.map((port, i) => ({ id: i + 1, address: `127.0.0.1:${port}` }))
  const file = join(folder, "group.json")
  writeFileSync(file, JSON.stringify({ group: "rb", faults: "byzantine", durable: false, nodes }))
  return { folder, file }
}

describe("a group with telemetry", () => {
  it.live("serves Prometheus metrics and records its events", () =>
    Effect.gen(function* () {
      const { folder, file } = yield* Effect.promise(writeGroup)
      const [port] = yield* Effect.promise(() => findFreePorts(1))
      yield* Layer.build(scrapedNode(file, 1, port!))
      for (const id of [2, 3, 4]) yield* Layer.build(Layer.fresh(recordedNode(file, id)))
      const client = ReliableBroadcast.layer.pipe(Layer.provide(NodeGroup.layerFile(file)))
      const call = ReliableBroadcast.use((rb) =>
        rb.broadcast({ text: "a" }, { policy: Quorum.matching((it) => it.text) })
      )
      assert.strictEqual((yield* Effect.provide(call, client)).text, "a")
      const metrics = yield* Effect.promise(async () =>
        (await fetch(`http://127.0.0.1:${port}/metrics`)).text()
      )
      assert.include(metrics, 'quorate_node_table_entries{group="rb",node="1",table="sessions"}')
      save(join(folder, "run.json"))
      assert.include(readFileSync(join(folder, "run.json"), "utf8"), '"kind":"handled","lane"')
    }).pipe(Effect.scoped)
  )

  it.live("exports the client's and the nodes' spans to a collector as one trace", () =>
    Effect.gen(function* () {
      const { file } = yield* Effect.promise(writeGroup)
      const { url, spans } = yield* otlpCollector
      yield* Effect.gen(function* () {
        for (const id of [1, 2, 3, 4]) yield* Layer.build(Layer.fresh(tracedNode(file, id, url)))
        assert.strictEqual((yield* tracedCalls(file, url)).text, "a")
      }).pipe(Effect.scoped)
      // Closing the scopes exports the remaining spans.
      const names = new Set(spans.map(({ name }) => name.split("/")[1]))
      assert.deepStrictEqual(names, new Set(["Broadcast", "Echo", "Ready"]))
      assert.strictEqual(new Set(spans.map(({ traceId }) => traceId)).size, 1)
      const services = new Set(spans.map(({ service }) => service))
      assert.isTrue(services.has("client") && services.size >= 4, [...services].join())
    }).pipe(Effect.scoped)
  )
})

describe("a program with its own Effect metrics", () => {
  it.effect("exports them with the node's metrics, to both Prometheus and a collector", () =>
    Effect.gen(function* () {
      const { file } = yield* Effect.promise(writeGroup)
      const [port] = yield* Effect.promise(() => findFreePorts(1))
      const { url, metrics } = yield* otlpCollector
      const prometheus = Metrics.layerPrometheus({ listen: port! })
      const node = Replica.layer(Bracha).pipe(
        Layer.provide(NodeGroup.layerMember(file, 1)),
        Layer.provide(Layer.merge(prometheus, otlpMetrics(url, "node 1")))
      )
      const page = yield* Effect.gen(function* () {
        yield* Metric.update(Metric.counter("seats_sold_total", { description: "Seats." }), 3)
        yield* TestClock.adjust("5 seconds")
        return yield* Effect.promise(async () =>
          (await fetch(`http://127.0.0.1:${port}/metrics`)).text()
        )
      }).pipe(Effect.provide(node))
      // The parser rejects a page that contains a metric twice.
      const families = parseExposition(page)
      assert.includeMembers([...families.keys()], ["seats_sold_total", "quorate_node_ready"])
      assert.include(page, "seats_sold_total 3\n")
      // Closing the exporter's scope sends the metrics.
      assert.includeMembers([...metrics], ["seats_sold_total", "quorate_node_ready"])
    }).pipe(Effect.scoped, Effect.provideService(Metric.MetricRegistry, new Map()))
  )
})
