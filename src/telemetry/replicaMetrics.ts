/**
 * A node's metrics. {@link ReplicaMetrics} counts messages and times calls, by method.
 * {@link collectStateMetrics} and {@link collectHostMetrics} read the counters that the engine, the
 * queues and the links already maintain. The code that drops a message chooses its `reason` label
 * (see `count` in src/server/engine/outbox.ts).
 *
 * The node calls `before` and `after` around each engine step. A step's replies are held until the
 * step's writes are durable, so `replied` runs later, in the same order. A call's latency is
 * measured from the `before` of its request to the `replied` of its reply.
 */

import { Fifo } from "../base/fifo.ts"
import { MEMORY_KINDS } from "../base/memory.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import { EFFECT_STATES, type OpenEffect } from "../server/engine/calls/openCalls.ts"
import type { EngineStatus } from "../server/engine/status.ts"
import type { Input } from "../server/engine/types/input.ts"
import type { Output } from "../server/engine/types/output.ts"
import {
  getPhaseSpec,
  type MethodSpec,
  type ProtocolSpec
} from "../server/engine/types/protocol.ts"
import type { LaneKey } from "../wire/messages/laneKey.ts"
import {
  getMethodId,
  type MethodId,
  type PeerMessage,
  type PhaseMessage,
  type Reply
} from "../wire/messages/message.ts"
import type { FsyncTimer } from "./diskLatency.ts"
import {
  type Counts,
  Histogram,
  type Labels,
  type Metric,
  makeCounter,
  makeGauge,
  toSamples
} from "./metrics.ts"
import type { HealthMonitor } from "./replicaMonitor.ts"

class MethodStats {
  readonly name: string
  readonly phase: boolean
  requests = 0
  received = 0
  logged = 0
  sent = 0
  readonly latencySec = new Histogram()
  /** Present for a phase of a subprotocol, whose messages are counted by their instance's key. */
  instances: { readonly spec: MethodSpec; readonly byKey: Map<string, MethodStats> } | undefined

  constructor(name: string, phase: boolean) {
    this.name = name
    this.phase = phase
  }
}

/** The maximum number of keys that have their own series in each phase. The rest share one. */
const KEYS_MAX = 128

/** The method of a call, and the time at which this node started to handle it. */
interface CallStart {
  readonly row: MethodStats
  readonly atMs: number
}

/** The maximum number of pending calls that are timed. Beyond it, the oldest call is evicted. */
const TIMED_CALLS_MAX = 65_536

export class ReplicaMetrics {
  private readonly nowMs: () => number
  private readonly system: QuorumSystem
  private readonly byMethod = new Map<MethodId, MethodStats>()
  /** One entry for all unknown methods, because a peer or client can send any method ID. */
  private readonly other = new MethodStats("other", false)
  private readonly pendingCalls = new Map<string, CallStart>()
  /** One entry for each reply that has been produced but not yet sent, oldest first. */
  private readonly queuedReplies = new Fifo<CallStart>()
  private okReplies = 0
  /** The number of tentative (provisional) replies, and of error replies by code. */
  private readonly otherReplies = new Map<string, number>()
  /** Caches the last lookup, because consecutive messages usually have the same method. */
  private lastId = -1
  private lastStats = this.other
  /**
   * The request that the current step is handling. Many requests are answered in the same step, so
   * a request is added to `pendingCalls` only if the step ends without replying to it.
   */
  private request: (CallStart & { readonly session: LaneKey; readonly index: number }) | undefined
  /**
   * Cached clock readings. To avoid reading the clock for every call, all requests of a turn share
   * one start time, and all replies that are sent together share one end time.
   */
  private turnStartMs: number | undefined
  private repliesSentMs: number | undefined

  /** @param options.nowMs a clock with submillisecond precision, as most calls take under 1 ms */
  constructor(options: {
    readonly protocols: ReadonlyArray<ProtocolSpec>
    readonly system: QuorumSystem
    readonly nowMs: () => number
  }) {
    this.nowMs = options.nowMs
    this.system = options.system
    for (const { methods } of options.protocols) {
      for (const spec of methods) {
        const row = new MethodStats(spec.fullName, spec.call === "phase")
        if (spec.nested !== undefined) row.instances = { spec, byKey: new Map() }
        this.byMethod.set(getMethodId(spec.fullName), row)
      }
    }
  }

  before(input: Input): void {
    this.repliesSentMs = undefined
    this.request = undefined
    if (input.kind === "message") {
      if (input.message.kind === "phase") this.getPhaseStats(input.message).received++
    } else if (input.kind === "request") {
      const { session, index, method } = input.request
      const row = this.getStats(method)
      row.requests++
      this.turnStartMs ??= this.nowMs()
      this.request = { row, atMs: this.turnStartMs, session, index }
    } else if (input.kind === "turnEnd" || input.kind === "tick") this.turnStartMs = undefined
    else if (input.kind === "oneWay") this.getStats(input.message.method).requests++
    else if (input.kind === "cancel")
      this.pendingCalls.delete(toCallKey(input.session, input.index))
  }

  after(outputs: ReadonlyArray<Output>): void {
    const { request } = this
    for (const output of outputs) {
      if (output.kind === "reply") this.queuedReplies.push(this.takeCallStart(output.reply))
      else if (output.kind === "store") {
        for (const entry of output.record.entries) {
          if (entry.kind === "phase") this.getPhaseStats(entry).logged++
        }
      }
    }
    if (request === undefined || this.request === undefined) return
    const key = toCallKey(request.session, request.index)
    if (!this.pendingCalls.has(key)) this.trackCall(key, request)
  }

  sent(message: PeerMessage): void {
    if (message.kind === "phase") this.getPhaseStats(message).sent++
  }

  replied(reply: Reply): void {
    const start = this.queuedReplies.shift()
    this.countReply(reply)
    if (start === undefined || start === UNKNOWN) return
    this.repliesSentMs ??= this.nowMs()
    start.row.latencySec.add((this.repliesSentMs - start.atMs) / 1000)
  }

  /** Counts a reply. Call this directly for a reply that did not come from the engine. */
  countReply(reply: Reply): void {
    const code = reply.code ?? (reply.tentative ? "tentative" : undefined)
    if (code === undefined) this.okReplies++
    else this.otherReplies.set(code, (this.otherReplies.get(code) ?? 0) + 1)
  }

  metrics(labels: Labels): ReadonlyArray<Metric> {
    const rows = [...this.byMethod.values(), this.other]
    const called = rows.filter(({ phase }) => !phase)
    const phases = rows.filter(({ phase, name }) => phase || name === "other")
    const samplesBy = (
      label: string,
      methods: ReadonlyArray<MethodStats>,
      count: (row: MethodStats) => number
    ) =>
      methods.flatMap((row) =>
        [...(row.instances?.byKey ?? [[undefined, row] as const])].map(([key, stats]) => ({
          labels: { ...labels, [label]: row.name, ...(key && { key }) },
          value: count(stats)
        }))
      )
    const replies = { ok: this.okReplies, ...Object.fromEntries(this.otherReplies) }
    return [
      makeCounter(
        "quorate_node_requests_total",
        "Total client requests received, including retries.",
        samplesBy("method", called, (row) => row.requests)
      ),
      makeCounter(
        "quorate_node_replies_total",
        "Total replies sent, by result code (ok means success).",
        toSamples(replies, "code", labels)
      ),
      {
        name: "quorate_node_call_duration_seconds",
        help: "Server-side call latency in seconds, from handling a request to sending its reply.",
        type: "histogram",
        samples: called.map((row) => row.latencySec.read({ ...labels, method: row.name }))
      },
      makeCounter(
        "quorate_node_messages_created_total",
        "Total phase messages created, counted once regardless of the number of recipients.",
        samplesBy("phase", phases, (row) => row.logged)
      ),
      makeCounter(
        "quorate_node_messages_sent_total",
        "Total phase messages sent, counted once per recipient and per retransmission.",
        samplesBy("phase", phases, (row) => row.sent)
      ),
      makeCounter(
        "quorate_node_messages_received_total",
        "Total phase messages received from other members.",
        samplesBy("phase", phases, (row) => row.received)
      )
    ]
  }

  private getStats(id: MethodId): MethodStats {
    if (id === this.lastId) return this.lastStats
    this.lastId = id
    return (this.lastStats = this.byMethod.get(id) ?? this.other)
  }

  private getPhaseStats(
    message: Pick<PhaseMessage, "method" | "lane" | "index" | "round">
  ): MethodStats {
    const row = this.getStats(message.method)
    if (row.instances === undefined) return row
    const { spec, byKey } = row.instances
    // In a lane, the first field is the parent's index, which grows without bound.
    const fields = spec.nested!.formatKey(message, this.system)
    let key = fields.slice(getPhaseSpec(spec).lane === undefined ? 0 : 1).join(", ")
    if (!byKey.has(key) && byKey.size >= KEYS_MAX) key = "other"
    if (!byKey.has(key)) byKey.set(key, new MethodStats(row.name, true))
    return byKey.get(key)!
  }

  private takeCallStart(reply: Reply): CallStart {
    const { request } = this
    if (reply.tentative !== undefined) return UNKNOWN
    if (request !== undefined && isReplyTo(reply, request)) {
      this.request = undefined
      return request
    }
    if (this.pendingCalls.size === 0) return UNKNOWN
    const key = toCallKey(reply.session, reply.index)
    const start = this.pendingCalls.get(key)
    this.pendingCalls.delete(key)
    return start ?? UNKNOWN
  }

  private trackCall(key: string, { row, atMs }: CallStart): void {
    this.pendingCalls.set(key, { row, atMs })
    if (this.pendingCalls.size <= TIMED_CALLS_MAX) return
    for (const oldest of this.pendingCalls.keys()) {
      this.pendingCalls.delete(oldest)
      return
    }
  }
}

/** A placeholder for a reply whose latency is not measured. */
const UNKNOWN: CallStart = { row: new MethodStats("", false), atMs: 0 }
const toCallKey = (session: LaneKey, index: number): string => `${session}${index}`
const isReplyTo = (
  reply: Reply,
  { session, index }: { readonly session: LaneKey; readonly index: number }
): boolean => reply.index === index && reply.session === session

type LinkStats = {
  readonly traffic: { readonly sentBytes: number; readonly receivedBytes: number }
  readonly queuedBytes: number
}
/** How often an event has occurred, such as an equivocation by `peer`. */
export interface EventCount {
  readonly event: string
  readonly peer: NodeId | undefined
  readonly count: number
}
/** The counters of a running node and its links. */
export interface HostStats {
  readonly group: { readonly system: QuorumSystem }
  /** The number of links that closed with an error, by reason. */
  readonly counters: Counts
  readonly incidents: { readonly counts: ReadonlyArray<EventCount> }
  readonly node: {
    readonly endpoint: {
      readonly isReady: boolean
      /** Whether the links are closed permanently, as in an old epoch with pending Effects. */
      readonly isDisconnected: boolean
      readonly clientCount: number
      readonly channelTo: (member: NodeId) => LinkStats | undefined
    }
    readonly core: { readonly queues: () => Counts }
    readonly engine: { readonly status: EngineStatus }
    readonly accounts: { readonly counters: Counts }
    readonly transfer: { readonly counters: Counts }
  }
}

/** The sources of a node's metrics that are not part of {@link HostStats}. */
export interface ReplicaStats {
  readonly monitor: Pick<HealthMonitor, "leader" | "waiting">
  /** Absent in a group that is not durable. */
  readonly log: { readonly bytes: number; readonly stateBytes: number } | undefined
  readonly disk: Pick<FsyncTimer, "durationSec">
  /** The maximum size of a snapshot that other members can fetch. */
  readonly stateBytesMax: number
}

/** Collects the metrics for a node's readiness, leader, applied index and storage. */
export const collectStateMetrics = (
  { node }: HostStats,
  { monitor, log, disk, stateBytesMax }: ReplicaStats,
  labels: Labels
): ReadonlyArray<Metric> => {
  const singleSample = (value: number) => [{ labels, value }]
  const { applied, learnerIndexes, gauges } = node.engine.status
  const store = log && {
    quorate_node_state_bytes: log.stateBytes,
    quorate_node_state_limit_bytes: stateBytesMax
  }
  return [
    makeGauge(
      "quorate_node_ready",
      "Whether the node is connected to a quorum and has caught up (1) or not (0).",
      node.endpoint.isDisconnected ? [] : singleSample(node.endpoint.isReady ? 1 : 0)
    ),
    ...(monitor.leader === undefined
      ? []
      : [
          makeGauge(
            "quorate_node_leader_id",
            "Node ID of the current leader as seen by this node, or 0 if there is no leader.",
            singleSample(monitor.leader)
          )
        ]),
    makeGauge(
      "quorate_node_applied_index",
      "Highest index that this node has applied to its state machine, by lane.",
      toSamples(applied, "lane", labels)
    ),
    ...(Object.keys(learnerIndexes).length === 0
      ? []
      : [
          makeGauge(
            "quorate_learner_applied_index",
            "Highest index that a quorum of each learner is known to have applied.",
            toSamples(learnerIndexes, "learner", labels)
          )
        ]),
    makeGauge(
      "quorate_node_pending_calls",
      "Number of calls that are waiting for a response from the group, by reason.",
      toSamples(monitor.waiting, "reason", labels)
    ),
    ...(log === undefined
      ? []
      : [
          makeGauge(
            "quorate_node_wal_bytes",
            "Size of the write-ahead log on disk in bytes.",
            singleSample(log.bytes)
          ),
          {
            name: "quorate_node_wal_fsync_duration_seconds",
            help: "Latency of durable writes (fsync) to the write-ahead log in seconds.",
            type: "histogram" as const,
            samples: [disk.durationSec.read(labels)]
          }
        ]),
    // If the application reports a gauge with the same name as one in `store`, the application's
    // value wins, because the application knows the size and limit of its own state better.
    ...Object.entries({ ...store, ...gauges }).map(([name, value]) =>
      makeGauge(validateGaugeName(name), "Gauge reported by the application.", singleSample(value))
    )
  ]
}

const validateGaugeName = (name: string): string => {
  if (/^[a-z][a-z0-9_]*$/.test(name)) return name
  throw new Error(
    `invalid gauge name "${name}": ` +
      "expected a lowercase letter followed by lowercase letters, digits or underscores"
  )
}

/** The number of clients that have their own series. */
const NAMED_CLIENTS = 8

const sampleAccounts = (accounts: EngineStatus["accounts"], labels: Labels) => {
  const byLabel = Map.groupBy(accounts.listClients(), (client, i) =>
    i < NAMED_CLIENTS ? client || "unknown" : "other"
  )
  return [...new Map([["other", []], ...byLabel])].flatMap(([client, clients]) =>
    MEMORY_KINDS.map((kind) => ({
      labels: { ...labels, client, kind },
      value: clients.reduce((sum, it) => sum + accounts.getHeld(it, kind), 0)
    }))
  )
}

const collectEffectMetrics = (effects: ReadonlyArray<OpenEffect>, labels: Labels) => [
  makeGauge(
    "quorate_node_effects",
    "Number of Effects for which multiparty calls are waiting, by state.",
    EFFECT_STATES.map((state) => ({
      labels: { ...labels, state },
      value: effects.filter((it) => it.state === state).length
    }))
  ),
  makeGauge(
    "quorate_node_oldest_effect_seconds",
    "Age of each handler's oldest unfinished Effect, counted from the node's start at most.",
    effects.length === 0
      ? [{ labels, value: 0 }]
      : Array.from(
          Map.groupBy(effects, ({ handler }) => handler),
          ([handler, same]) => ({
            labels: { ...labels, handler },
            value: same.reduce((max, { ageMs }) => Math.max(max, ageMs), 0) / 1_000
          })
        )
  )
]

export const collectHostMetrics = (host: HostStats, labels: Labels): ReadonlyArray<Metric> => {
  const { endpoint, core, engine, accounts, transfer } = host.node
  const { clientBytes: _, ...sizes } = engine.status.size()
  const tables = toSamples(sizes, "table", labels)
  const isBytes = (sample: (typeof tables)[number]): boolean =>
    sample.labels["table"]!.endsWith("Bytes")
  const members = endpoint.isDisconnected ? [] : host.group.system.members
  const peers = members.filter((member) => String(member) !== labels["node"])
  const byPeer = (count: (link: LinkStats | undefined) => number) =>
    peers.map((peer) => ({
      labels: { ...labels, peer: String(peer) },
      value: count(endpoint.channelTo(peer))
    }))
  return [
    makeCounter(
      "quorate_node_dropped_total",
      "Total messages that this node dropped, rejected or reported, by reason.",
      toSamples(engine.status.counters, "reason", labels)
    ),
    makeCounter(
      "quorate_node_gaps_total",
      "Total times that this node may have missed the decisions of calls. It survives restarts.",
      [{ labels, value: engine.status.gaps }]
    ),
    ...collectEffectMetrics(engine.status.listEffects(), labels),
    makeGauge(
      "quorate_node_table_entries",
      "Number of entries in each of the node's bounded tables.",
      tables.filter((sample) => !isBytes(sample))
    ),
    makeGauge(
      "quorate_node_table_bytes",
      "Bytes of members' votes, and of messages that they have not yet received, by table.",
      tables.filter(isBytes)
    ),
    makeGauge(
      "quorate_node_client_bytes",
      "Bytes charged to the accounts of the heaviest clients, and to all others, by kind.",
      endpoint.isDisconnected ? [] : sampleAccounts(engine.status.accounts, labels)
    ),
    makeGauge(
      "quorate_node_queue_entries",
      "Number of items queued for the engine, the disk or signature processing, by queue.",
      toSamples(core.queues(), "queue", labels)
    ),
    makeCounter(
      "quorate_node_penalties_total",
      "Total penalties imposed on members and clients for flooding or protocol violations, " +
        "by type.",
      toSamples(accounts.counters, "type", labels)
    ),
    makeCounter(
      "quorate_node_events_total",
      "Total equivocations, penalties, " +
        "leader changes and protocol-defined events, by event and peer.",
      host.incidents.counts.map(({ event, peer, count }) => ({
        labels: { ...labels, event, ...(peer !== undefined && { peer: String(peer) }) },
        value: count
      }))
    ),
    makeCounter(
      "quorate_node_state_transfer_events_total",
      "Total state transfer events, by type: " +
        "snapshot parts sent or received, invalid data and slow peers.",
      toSamples(transfer.counters, "type", labels)
    ),
    makeGauge("quorate_node_connected_clients", "Number of connected clients.", [
      { labels, value: endpoint.clientCount }
    ]),
    makeCounter(
      "quorate_node_link_errors_total",
      "Total links and connections that closed with an error, by reason.",
      toSamples(host.counters, "reason", labels)
    ),
    makeGauge(
      "quorate_node_link_up",
      "Whether this node has an open channel to the peer (1) or not (0).",
      byPeer((link) => (link === undefined ? 0 : 1))
    ),
    makeCounter(
      "quorate_node_link_sent_bytes_total",
      "Total frame bytes sent to the peer. Resets with each new channel.",
      byPeer((link) => link?.traffic.sentBytes ?? 0)
    ),
    makeCounter(
      "quorate_node_link_received_bytes_total",
      "Total frame bytes received from the peer. Resets with each new channel.",
      byPeer((link) => link?.traffic.receivedBytes ?? 0)
    ),
    makeGauge(
      "quorate_node_link_queued_bytes",
      "Bytes queued for the peer that are waiting for flow-control credit.",
      byPeer((link) => link?.queuedBytes ?? 0)
    )
  ]
}
