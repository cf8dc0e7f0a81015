/** A process in the soak test, which is either a node or the client that makes all calls. */
import { Effect, Layer, Option, Schedule, type Scope } from "effect"
import { Quorum, Telemetry } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { publish, serve } from "../core/workerApi.ts"
import { type MemoryUsage, measureMemory } from "./memory.ts"
import { DeliveryTracker, makeSoakProtocol, ReliableBroadcast, WARMUP_TEXT } from "./protocol.ts"

interface NodeRole {
  readonly kind: "node"
  readonly id: number
  readonly key: string | undefined
  readonly dataDir: string | undefined
}
interface ClientRole {
  readonly kind: "client"
  readonly inflight: number
  /** The percentage of calls that the client interrupts. */
  readonly interrupt: number
}
export interface Settings {
  readonly calls: number
  readonly groupFile: string
  readonly role: NodeRole | ClientRole
}

export interface Sample {
  readonly memory: MemoryUsage
  /** The largest size of each table (an internal collection or queue) since the last sample. */
  readonly tables: { readonly [table: string]: number }
  readonly dropped: { readonly [reason: string]: number }
  readonly delivered: number
  readonly duplicates: number
}

export interface CallCounts {
  readonly started: number
  readonly answered: number
  readonly interrupted: number
  /** The number of failed calls, by error code. */
  readonly failed: { readonly [code: string]: number }
}

/** Only the client publishes a status. */
export interface Status {
  readonly completed: number
  /** Published when all calls have ended. */
  readonly counts: CallCounts
}

export type Api = typeof handlers

const POLL_MS = 100
const PERCENT = 100
/** The call timeout, which outlasts every fault in the soak test. */
const CALL_MS = 120_000
const WARMUP_MS = 1_000
/** The maximum delay before the client interrupts a call. */
const INTERRUPT_MS_MAX = 20

const { calls, groupFile, role }: Settings = JSON.parse(process.argv[2]!)
const metrics = new Telemetry.Metrics()
const tracker = new DeliveryTracker(calls)
let callsMax = calls
const peaks: { [table: string]: number } = {}
const TABLES = /^quorate_(node|client)_(table_entries|table_bytes|queue_entries)$/

const updatePeaks = (): void => {
  for (const metric of metrics.read()) {
    if (metric.type === "histogram" || !TABLES.test(metric.name)) continue
    for (const { labels, value } of metric.samples) {
      const name = labels["table"] ?? `queue ${labels["queue"]}`
      peaks[name] = Math.max(peaks[name] ?? 0, value)
    }
  }
}

const readDropped = (): Sample["dropped"] => {
  const dropped: { [reason: string]: number } = {}
  for (const { name, ...family } of metrics.read()) {
    if (family.type === "histogram" || !/_(dropped|link_errors)_total$/.test(name)) continue
    for (const { labels, value } of family.samples) {
      if (value > 0) dropped[labels["reason"]!] = value
    }
  }
  return dropped
}

const handlers = {
  sample: (): Sample => {
    updatePeaks()
    const tables = { ...peaks }
    for (const table of Object.keys(peaks)) delete peaks[table]
    const { delivered, duplicates } = tracker
    return { memory: measureMemory(), tables, dropped: readDropped(), delivered, duplicates }
  },
  /** Prevents the client from starting more calls. */
  stop: (): void => {
    callsMax = 0
  }
}

const runNode = ({ id, key, dataDir }: NodeRole) => {
  const options = { ...(key && { key }), ...(dataDir && { dataDir }) }
  const layer = Replica.layer(makeSoakProtocol(tracker)).pipe(
    Layer.provide(NodeGroup.layerMember(groupFile, id, options))
  )
  return Effect.gen(function* () {
    yield* Layer.build(layer)
    serve(handlers)
    return yield* Effect.never
  })
}

/** Keeps `inflight` calls pending. Each call has a unique number as its text. */
const runClient = (role: ClientRole) => {
  const failed: { [code: string]: number } = {}
  let [next, ended, answered, interrupted] = [0, 0, 0, 0]
  const step = Math.max(1, Math.floor(calls / PERCENT))
  const byText = Quorum.matching((m: { readonly text: string }) => m.text)
  const makeCall = (rb: ReliableBroadcast["Service"], text: string) =>
    rb.broadcast({ text }, { policy: byText, timeout: CALL_MS }).pipe(
      Effect.map((delivery) => (delivery.text === text ? undefined : "mismatched response")),
      Effect.catch((failure) => Effect.succeed(failure.code as string)),
      Effect.timeoutOption(
        100 * Math.random() < role.interrupt ? INTERRUPT_MS_MAX * Math.random() : CALL_MS
      ),
      Effect.map((result) => {
        const errorCode = Option.getOrUndefined(result)
        if (Option.isNone(result)) interrupted++
        else if (errorCode === undefined) answered++
        else failed[errorCode] = (failed[errorCode] ?? 0) + 1
        if (++ended % step === 0) publish<Status>({ completed: ended })
      })
    )
  const caller = (rb: ReliableBroadcast["Service"]) =>
    Effect.whileLoop({
      while: () => next < callsMax,
      body: () => makeCall(rb, String(next++)),
      step: () => {}
    })
  return Effect.gen(function* () {
    const rb = yield* ReliableBroadcast
    // A node without a write-ahead log rejects a client session that was opened before the node
    // started, since it may have forgotten the session's calls. Retry until all nodes reply.
    const warm = rb.broadcast({ text: WARMUP_TEXT }, { policy: Quorum.all(), timeout: WARMUP_MS })
    yield* Effect.retry(warm, Schedule.spaced(WARMUP_MS / 10))
    serve(handlers)
    const callers = Array.from({ length: role.inflight }, () => caller(rb))
    yield* Effect.all(callers, { concurrency: "unbounded", discard: true })
    publish<Status>({ counts: { started: next, answered, interrupted, failed } })
    return yield* Effect.never
  }).pipe(Effect.provide(ReliableBroadcast.layer), Effect.provide(NodeGroup.layerFile(groupFile)))
}

setInterval(updatePeaks, POLL_MS)
const program: Effect.Effect<unknown, unknown, Scope.Scope> =
  role.kind === "node" ? runNode(role) : runClient(role)
await Effect.runPromise(Effect.provide(Effect.scoped(program), Telemetry.layerMetrics(metrics)))
