/**
 * Makes attacks and failovers visible without configuration.
 *
 * Equivocation, penalties for misbehaving peers, leader changes and the events that handlers
 * `report` all pass through {@link IncidentReporter.report}, so every protocol logs and counts them
 * in the same way.
 *
 * An attacker can trigger any number of these events. Every occurrence is counted, but log lines
 * are rate limited. Each kind of event has its own limit, so that an attacker cannot hide an
 * equivocation by first flooding the log with a harmless event.
 */
import type { NodeId } from "../../base/NodeId.ts"
import type { EventCount } from "../../telemetry/replicaMetrics.ts"
import type { LogAnnotations } from "./operatorLog.ts"
import { RateLimitedLogger } from "./rateLimitedLog.ts"

/**
 * The events whose counters are exported as 0 for every member from the start. Prometheus computes
 * an increase from two samples, so it would miss the first event of a series that started at 1.
 */
const BUILT_IN_EVENTS = [
  "equivocation",
  "peer throttled",
  "peer disconnected",
  "peer misbehaving",
  "leader change"
]
// Each distinct event name creates a metric series, and a handler may build the name from a peer's
// message. These limits keep a Byzantine peer from creating arbitrarily many or long labels.
const EVENTS_MAX = 64
const EVENT_LENGTH_MAX = 100

interface IncidentCounts {
  readonly reporter: RateLimitedLogger
  readonly counts: Map<NodeId | undefined, number>
}

export interface IncidentsOptions {
  readonly members: ReadonlyArray<NodeId>
  readonly print: (line: string, annotations: LogAnnotations) => void
  readonly nowMs: () => number
}

export class IncidentReporter {
  private readonly options: IncidentsOptions
  private readonly events = new Map<string, IncidentCounts>()

  constructor(options: IncidentsOptions) {
    this.options = options
    for (const event of BUILT_IN_EVENTS)
      for (const member of options.members) this.track(event).counts.set(member, 0)
  }

  /** Counts an event, and logs it at most once a minute for each peer. */
  report(
    event: string,
    detail: string,
    annotations: Pick<LogAnnotations, "peer" | "call"> = {}
  ): void {
    const name = event.slice(0, EVENT_LENGTH_MAX)
    const reason = this.events.has(name) || this.events.size < EVENTS_MAX ? name : "other"
    const { reporter, counts } = this.track(reason)
    const { peer } = annotations
    counts.set(peer, (counts.get(peer) ?? 0) + 1)
    reporter.log(`${name}: ${detail}`, { ...annotations, reason }, String(peer))
  }

  get counts(): ReadonlyArray<EventCount> {
    return [...this.events].flatMap(([event, { counts }]) =>
      [...counts].map(([peer, count]) => ({ event, peer, count }))
    )
  }

  private track(event: string): IncidentCounts {
    const { print, nowMs } = this.options
    let tracked = this.events.get(event)
    if (tracked === undefined) {
      tracked = { reporter: new RateLimitedLogger(print, nowMs), counts: new Map() }
      this.events.set(event, tracked)
    }
    return tracked
  }
}
