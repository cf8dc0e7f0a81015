/** Attaches a program's event log, metrics registry and tracer to its nodes and clients. */
import * as Effect from "effect/Effect"
import type * as Tracer from "effect/Tracer"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { CallTable } from "../../client/callTable.ts"
import type { CallObserver } from "../../client/callTypes.ts"
import type { Group } from "../../group/Group.ts"
import { toEpochPlan, toGroupConfig } from "../../group/groupPlan.ts"
import type { ProtocolSpec } from "../../server/engine/types/protocol.ts"
import { ReplicaObservers } from "../../server/observers.ts"
import type { ClientMetrics } from "../../telemetry/clientMetrics.ts"
import { type ClientEventRecorder, ReplicaEventRecorder } from "../../telemetry/eventRecorders.ts"
import { recordHandlers } from "../../telemetry/recordHandlers.ts"
import type { Metrics } from "../../telemetry/registry.ts"
import {
  collectHostMetrics,
  collectStateMetrics,
  type HostStats,
  ReplicaMetrics,
  type ReplicaStats
} from "../../telemetry/replicaMetrics.ts"
import { ReplicaTracer } from "../../telemetry/replicaTraces.ts"
import { CurrentMetrics } from "./metricsRegistry.ts"
import { CurrentEventLog, type EventRecording, SampleRate } from "./references.ts"
import { getExportingTracer, makeTracePort } from "./spans.ts"

/** The observers that the context provides. */
export interface Observers {
  readonly events: EventRecording | undefined
  readonly metrics: Metrics | undefined
  readonly tracer: Tracer.Tracer | undefined
  readonly sampleRate: number
}
export const NO_OBSERVERS: Observers = {
  events: undefined,
  metrics: undefined,
  tracer: undefined,
  sampleRate: 0
}

export const currentObservers: Effect.Effect<Observers> = Effect.gen(function* () {
  return {
    events: yield* CurrentEventLog,
    metrics: yield* CurrentMetrics,
    tracer: getExportingTracer(yield* Effect.tracer),
    sampleRate: yield* SampleRate
  }
})

const wallMs = (): number => Date.now()
/** Cached, because `globalThis.performance` is a slow getter. */
const monotonicClock = globalThis.performance
/** Returns the monotonic time since the process started, in fractional milliseconds. */
export const getPreciseMs = (): number => monotonicClock.now()

export interface ObservedNode {
  /** The protocols to run. If there is an event log, their handlers are wrapped to write to it. */
  readonly protocols: ReadonlyArray<ProtocolSpec>
  readonly observers: ReplicaObservers | undefined
  /** Registers a running node's metrics, and returns a function that stops observing the node. */
  readonly begin: (host: ObservedHost, parts: ReplicaStats) => () => void
}
type ObservedHost = HostStats & { readonly group: Group["Service"] }

export const observeNode = (
  { events: recording, metrics, tracer }: Observers,
  node: {
    readonly group: Group["Service"]
    readonly limits: Limits
    readonly self: NodeId
    readonly protocols: ReadonlyArray<ProtocolSpec>
  }
): ObservedNode => {
  const { group, self, protocols, limits } = node
  const { name, epoch, system } = group
  const replicaMetrics = metrics && new ReplicaMetrics({ protocols, system, nowMs: getPreciseMs })
  const events =
    recording &&
    new ReplicaEventRecorder({ events: recording.log, at: self, nowMs: wallMs, protocols, system })
  const traces =
    tracer && new ReplicaTracer({ limits, protocols, system, port: makeTracePort(tracer, self) })
  const labels = { group: name, node: String(self), ...(epoch > 1 && { epoch: String(epoch) }) }
  return {
    protocols: events ? protocols.map((spec) => recordHandlers(spec, events)) : protocols,
    observers:
      replicaMetrics || events || traces
        ? new ReplicaObservers({ events, metrics: replicaMetrics, traces })
        : undefined,
    begin: (host, stats) => {
      if (traces !== undefined) traces.status = host.node.engine.status
      const unregister = metrics?.add(
        () => [
          ...replicaMetrics!.metrics(labels),
          ...collectHostMetrics(host, labels),
          ...collectStateMetrics(host, stats, labels)
        ],
        {
          name: `node ${self} of group ${name}`,
          isReady: () => host.node.endpoint.isReady,
          config: {
            ...toGroupConfig(toEpochPlan(host.group)),
            nodes: Object.fromEntries(host.group.addresses)
          }
        }
      )
      return () => {
        unregister?.()
        traces?.close()
      }
    }
  }
}

export interface ObservedClient {
  readonly events: ClientEventRecorder | undefined
  readonly observers: CallObserver | undefined
  /** Registers a call table's metrics, and returns a function that unregisters them. */
  readonly begin: (calls: CallTable) => () => void
}

/** @param client.key the client's public key, in hexadecimal */
export const observeClient = (
  { events: recording, metrics }: Observers,
  client: { readonly group: string; readonly key: string }
): ObservedClient => {
  const events = recording?.recordClient(client.key, wallMs)
  const clientMetrics = metrics?.makeClientMetrics(getPreciseMs)
  const labels = { group: client.group }
  return {
    events,
    observers:
      clientMetrics && events ? combineObservers(clientMetrics, events) : (clientMetrics ?? events),
    begin: (calls) => metrics?.add(() => clientMetrics!.metrics(calls, labels)) ?? (() => {})
  }
}

/**
 * Notifies both observers. The call table stores only one result of `started` per call, so the
 * start time from `metrics` is kept and later passed to both observers.
 */
const combineObservers = (metrics: ClientMetrics, events: ClientEventRecorder): CallObserver => ({
  started: (id, spec) => {
    events.started(id, spec)
    return metrics.started()
  },
  ended: (id, spec, started, code) => {
    metrics.ended(id, spec, started, code)
    events.ended(id, spec, started, code)
  }
})
