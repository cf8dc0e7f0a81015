/** A process of a soak: a node, or the client that makes all calls. */
import { Effect, Layer, Option, Schedule, type Scope } from "effect"
import { Quorum, Telemetry } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/server"
import { DeliveryTracker, makeSoakProtocol, ReliableBroadcast, WARMUP_TEXT } from "./protocol.ts"

export interface StartMessage {
  readonly kind: "begin"
  readonly calls: number
  /** The group as this process sees it: others are behind proxies. */
  readonly file: string
  readonly role:
    | {
        readonly kind: "node"
        readonly id: number
        readonly listen: string
        readonly key: string | undefined
        readonly dataDir: string | undefined
      }
    | {
        readonly kind: "client"
        readonly open: number
        /** Percent of the calls that the client interrupts. */
        readonly interrupt: number
        readonly transport?: "http2" | "unary"
      }
}
/** `enough` makes the client start no more calls. */
export type ToWorker = StartMessage | { readonly kind: "sample" } | { readonly kind: "enough" }

/** Memory and tables of a process, after a garbage collection. */
export interface Sample {
  readonly kind: "sample"
  readonly rssBytes: number
  readonly heapBytes: number
  /** The largest size of each table since the last sample. */
  readonly tables: { readonly [table: string]: number }
  readonly dropped: { readonly [reason: string]: number }
  readonly delivered: number
  readonly again: number
}
export type FromWorker =
  | { readonly kind: "ready" }
  /** So many calls of the client have ended. */
  | { readonly kind: "at"; readonly ended: number }
  | {
      readonly kind: "ended"
      readonly made: number
      readonly answered: number
      readonly interrupted: number
      readonly failed: Failures
    }
  | Sample
/** How many calls failed, by code. */
export type Failures = { readonly [code: string]: number }

const POLL_MS = 100
const PERCENT = 100
/** Longer than any fault of a soak. */
const CALL_MS = 120_000
const WARMUP_MS = 1_000
/** An interrupted call ends within this time. */
const INTERRUPT_MS_MAX = 20

const sendToParent = (message: FromWorker): void => void process.send?.(message)
const metrics = new Telemetry.Metrics()
let ledger = new DeliveryTracker(0)
let callsMax = 0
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

const sendSample = (): void => {
  updatePeaks()
  globalThis.gc?.()
  const { rss, heapUsed, arrayBuffers } = process.memoryUsage()
  const { delivered, again } = ledger
  sendToParent({
    kind: "sample",
    rssBytes: rss,
    heapBytes: heapUsed + arrayBuffers,
    tables: { ...peaks },
    dropped: readDropped(),
    delivered,
    again
  })
  for (const table of Object.keys(peaks)) delete peaks[table]
}

const runNode = ({ file, role }: StartMessage) => {
  if (role.kind !== "node") return Effect.void
  const { id, listen, key, dataDir } = role
  const options = { listen, ...(key && { key }), ...(dataDir && { dataDir, init: true }) }
  const layer = Replica.layer(makeSoakProtocol(ledger)).pipe(
    Layer.provide(NodeGroup.layerMember(file, id, options))
  )
  return Effect.gen(function* () {
    yield* Layer.build(layer)
    sendToParent({ kind: "ready" })
    return yield* Effect.never
  })
}

/**
 * Runs one caller for each call that may be open. Each call has a number of its own as its text.
 */
const runClient = ({ file, role, calls }: StartMessage) => {
  if (role.kind !== "client") return Effect.void
  const failed: { [code: string]: number } = {}
  let [next, ended, answered, interrupted] = [0, 0, 0, 0]
  const step = Math.max(1, Math.floor(calls / PERCENT))
  const byText = Quorum.matching((m: { readonly text: string }) => m.text)
  const one = (rb: ReliableBroadcast["Service"], text: string) =>
    rb.broadcast({ text }, byText, { timeoutMs: CALL_MS }).pipe(
      Effect.map((delivery) => (delivery.text === text ? undefined : "another answer")),
      Effect.catch((failure) => Effect.succeed(failure.code as string)),
      Effect.timeoutOption(
        100 * Math.random() < role.interrupt ? INTERRUPT_MS_MAX * Math.random() : CALL_MS
      ),
      Effect.map((result) => {
        const wrong = Option.getOrUndefined(result)
        if (Option.isNone(result)) interrupted++
        else if (wrong === undefined) answered++
        else failed[wrong] = (failed[wrong] ?? 0) + 1
        if (++ended % step === 0) sendToParent({ kind: "at", ended })
      })
    )
  const caller = (rb: ReliableBroadcast["Service"]) =>
    Effect.whileLoop({
      while: () => next < callsMax,
      body: () => one(rb, String(next++)),
      step: () => {}
    })
  return Effect.gen(function* () {
    const rb = yield* ReliableBroadcast
    // A node without a disk takes no session that was opened before it started.
    const warm = rb.broadcast({ text: WARMUP_TEXT }, Quorum.all(), { timeoutMs: WARMUP_MS })
    yield* Effect.retry(warm, Schedule.spaced(WARMUP_MS / 10))
    sendToParent({ kind: "ready" })
    const callers = Array.from({ length: role.open }, () => caller(rb))
    yield* Effect.all(callers, { concurrency: "unbounded", discard: true })
    sendToParent({ kind: "ended", made: next, answered, interrupted, failed })
    return yield* Effect.never
  }).pipe(
    Effect.provide(ReliableBroadcast.layer),
    Effect.provide(NodeGroup.layerFile(file, role.transport && { transport: role.transport }))
  )
}

const start = (message: StartMessage): void => {
  ledger = new DeliveryTracker(message.calls)
  callsMax = message.calls
  setInterval(updatePeaks, POLL_MS)
  const own: Effect.Effect<unknown, unknown, Scope.Scope> =
    message.role.kind === "node" ? runNode(message) : runClient(message)
  const program = Effect.scoped(own)
  const observed = Effect.provide(program, Telemetry.layerMetrics(metrics))
  Effect.runPromise(observed).catch((failure: unknown) => {
    process.stderr.write(`${failure instanceof Error ? failure.message : String(failure)}\n`)
    process.exit(1)
  })
}

process.on("message", (message: ToWorker) => {
  if (message.kind === "begin") start(message)
  else if (message.kind === "sample") sendSample()
  else callsMax = 0
})
// Ends with the process that started it.
process.on("disconnect", () => process.exit(1))
