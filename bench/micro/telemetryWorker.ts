/**
 * The worker of the `telemetry` benchmark. It hosts six groups, each identified by its `place` in
 * the start order. A round puts one group under load for a short time while the others are idle.
 */
import { setTimeout as sleep } from "node:timers/promises"
import { Effect, Layer, Tracer } from "effect"
import { Quorum, Telemetry } from "quorate"
import { LoadGenerator } from "#internal/platform-node"
import { Bench as Service } from "../../gen/bench/v1/bench_quorate.ts"
import { connect, serve, writeGroup } from "../harness/quorate.ts"
import type { Client, ClusterSettings, Measurement } from "../harness/types.ts"
import { readOwnUsage } from "../harness/usage.ts"

export type Variant = "nothing" | "metrics" | "traces"
export type ToWorker =
  | {
      readonly kind: "begin"
      readonly place: number
      readonly variant: Variant
      readonly settings: ClusterSettings
    }
  | { readonly kind: "round"; readonly place: number; readonly ms: number }

/** The result of a round. */
export interface Round extends Omit<Measurement, "cpuUs" | "extraMetrics"> {
  readonly kind: "round"
  readonly cpuUs: number
  readonly spans: number
}
export type FromWorker = Round | { readonly kind: "failed"; readonly reason: string }

let spans = 0
/** A tracer that counts spans and discards them, so that the cost of exporting is excluded. */
const tracer = Tracer.make({
  span: (options) => {
    spans++
    return new Tracer.NativeSpan(options)
  }
})
const metrics = new Telemetry.Metrics()
const layers: { readonly [K in Variant]: Layer.Layer<never> } = {
  nothing: Layer.empty,
  metrics: Telemetry.layerMetrics(metrics),
  traces: Layer.mergeAll(
    Telemetry.layerMetrics(metrics),
    Telemetry.layerSampleRate(0.01),
    Layer.succeed(Tracer.Tracer, tracer)
  )
}

const Echo = Service.protocol({ echo: ({ message, reply }) => reply(message) })

interface Group {
  readonly client: Client
  readonly settings: ClusterSettings
}
const groups: Array<Group> = []

const startGroup = async (
  place: number,
  variant: Variant,
  settings: ClusterSettings
): Promise<Round> => {
  const layer = layers[variant]
  await writeGroup(settings, { faults: "crash", durable: false })
  for (let id = 1; id <= settings.nodes; id++) await serve(settings, id, Echo, { observed: layer })
  const body = new Uint8Array(settings.payloadBytes).fill(1)
  const call = (bench: Service["Service"]) => bench.echo({ body }, { policy: Quorum.majority() })
  if (variant === "traces") {
    // Warm up with every call traced. At a 1% sample rate, V8 would optimize tracing too late.
    const traced = (bench: Service["Service"]) =>
      Effect.provideService(call(bench), Telemetry.SampleRate, 1)
    groups[place] = {
      settings,
      client: await connect(settings, Service, traced, { observed: layer })
    }
    await runRound(place, Math.max(1, 500 * settings.warmupSeconds))
    await groups[place]!.client.close()
  }
  groups[place] = { settings, client: await connect(settings, Service, call, { observed: layer }) }
  return runRound(place, 1)
}

const runRound = async (place: number, ms: number): Promise<Round> => {
  const { client, settings } = groups[place]!
  const load = new LoadGenerator({ ...settings, warmupSeconds: 0 }, client.operation)
  const before = readOwnUsage()
  const spansBefore = spans
  void load.warmUp()
  load.startMeasuring()
  await sleep(ms)
  await load.waitForSample()
  const measured = await load.finishMeasuring()
  const { cpuUs, rssBytes } = readOwnUsage()
  await load.stop()
  const used = { cpuUs: cpuUs - before.cpuUs, rssBytes, spans: spans - spansBefore }
  return { kind: "round", ...measured, ...used }
}

const handleMessage = (message: ToWorker): Promise<Round> =>
  message.kind === "begin"
    ? startGroup(message.place, message.variant, message.settings)
    : runRound(message.place, message.ms)

process.on("message", (message: ToWorker) => {
  handleMessage(message).then(
    (found) => process.send?.(found),
    (thrown) => process.send?.({ kind: "failed", reason: String(thrown?.stack ?? thrown) })
  )
})
process.on("disconnect", () => process.exit(0))
