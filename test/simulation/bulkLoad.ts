/**
 * A client with small writes beside clients with large ones, in virtual time and with the default
 * limits. Each node has a limited uplink, and syncs its log within 2 ms.
 */
import { Clock, Context, Effect } from "effect"
import { LIMITS } from "../../src/base/limits.ts"
import type { Protocol } from "../../src/protocol/protocol.ts"
import { toSimulateOptions } from "../../src/testing/simulationSetup.ts"
import { checkRun } from "../../src/testing/simulator/run/checkRun.ts"
import { mutateHandlers } from "../support/protocols/mutateHandlers.ts"

export const BULK_BYTES = 1_000_000
const START_MS = 2_000
/** The bulk clients start this much earlier, so that they have a backlog. */
const WARM_UP_MS = 1_000
/** The small client pauses, so that its calls do not align with the bulk clients' commits. */
const PAUSE_MS = 37

// biome-ignore lint/nursery/noJsRestrictedProperties: programs run in virtual time
const sleep = Effect.sleep

export interface BulkSystem {
  readonly protocol: Protocol<any, never>
  readonly nodes: number
  readonly byzantine?: number
  /** The phase that carries proposals. Its round identifies the leader. */
  readonly proposal: string
  readonly put: (key: string, value: string) => Effect.Effect<unknown, unknown, any>
}

export interface BulkLoad {
  readonly mbitPerSec: number
  readonly roundTripMs: number
  readonly bulkClients: number
  /** The writes that each bulk client keeps in flight, up to four. */
  readonly bulkInFlight: number
  readonly durationMs: number
  /** By default, `links`, on which large messages to different nodes share the uplink. */
  readonly network?: "envelopes" | "links"
}

export const runBulkLoad = (system: BulkSystem, load: BulkLoad) => {
  const { protocol, proposal, put, ...group } = system
  const { durationMs } = load
  const latencies: Array<number> = []
  const rounds = new Set<number>()
  let [bulkPuts, openSlotsMax] = [0, 0]
  let getElapsedMs = (): number => 0
  const isRunning = () => getElapsedMs() < durationMs
  const value = "v".repeat(BULK_BYTES)
  const writeBulk = Effect.gen(function* () {
    yield* sleep(-getElapsedMs())
    while (isRunning()) {
      yield* put("large", value)
      if (getElapsedMs() > WARM_UP_MS && isRunning()) bulkPuts++
    }
  })
  const writeSmall = Effect.gen(function* () {
    yield* put("small", "v")
    yield* sleep(WARM_UP_MS - getElapsedMs())
    while (isRunning()) {
      const startMs = yield* Clock.currentTimeMillis
      yield* put("small", "v")
      latencies.push((yield* Clock.currentTimeMillis) - startMs)
      yield* sleep(PAUSE_MS)
    }
  })
  const bulk = Effect.replicateEffect(writeBulk, load.bulkInFlight, { concurrency: "unbounded" })
  const clients = [writeSmall, ...Array.from({ length: load.bulkClients }, () => bulk)]
  const sites = {
    names: ["here"],
    roundTripMs: [[load.roundTripMs]],
    nodeMbitPerSec: load.mbitPerSec
  }
  const options = { ...group, faults: "none", clients, sites, limits: LIMITS } as const
  const { reason, run } = checkRun(
    {
      ...toSimulateOptions(protocol, options, Context.empty()),
      spec: mutateHandlers(protocol.spec, [proposal], (context, handle) => {
        if (getElapsedMs() > 0) rounds.add(context.round)
        openSlotsMax = Math.max(openSlotsMax, context.index - context.lanes.slots.lowWatermark + 1)
        return handle(context)
      }),
      seed: 1,
      network: load.network ?? "links",
      links: { bytesPerMs: 125 * load.mbitPerSec, noise: false },
      behavior: { gapMsMax: 1 },
      scriptMs: START_MS + durationMs,
      script: ({ world, nodes }) => {
        getElapsedMs = () => world.time.nowMs - START_MS
        for (const node of nodes) node.limitDiskLatency(2)
      }
    },
    undefined
  )
  latencies.sort((a, b) => a - b)
  return {
    failures: [reason ?? [], run.errors].flat(),
    leaders: rounds.size,
    openSlotsMax,
    medianMs: latencies[latencies.length >> 1]!,
    longestMs: latencies.at(-1)!,
    bulkPerSec: (1_000 * bulkPuts) / (durationMs - WARM_UP_MS)
  }
}
