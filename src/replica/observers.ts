/**
 * Passes what a node core does to its events, metrics and traces. Observers change nothing about
 * the node, except that traces add their context to messages.
 */
import type { NodeId } from "../base/NodeId.ts"
import type { Input, Route } from "../server/types/input.ts"
import type { Output } from "../server/types/output.ts"
import type { NodeEvents } from "../telemetry/eventRecorders.ts"
import type { NodeMetrics } from "../telemetry/replicaMetrics.ts"
import type { NodeTraces } from "../telemetry/replicaTraces.ts"
import type { PeerMessage, Reply } from "../wire/messages/message.ts"

export class NodeObservers {
  private readonly events: NodeEvents | undefined
  private readonly metrics: NodeMetrics | undefined
  private readonly traces: NodeTraces | undefined

  constructor(parts: {
    readonly events?: NodeEvents | undefined
    readonly metrics?: NodeMetrics | undefined
    readonly traces?: NodeTraces | undefined
  }) {
    this.events = parts.events
    this.metrics = parts.metrics
    this.traces = parts.traces
  }

  before(input: Input): void {
    this.metrics?.before(input)
    this.traces?.before(input)
    this.events?.before(input)
  }

  after(outputs: ReadonlyArray<Output>, counters: { readonly [reason: string]: number }): void {
    this.metrics?.after(outputs)
    this.traces?.after(outputs)
    this.events?.after(outputs, counters)
  }

  /** @returns the message to send, with its trace context */
  sent(to: NodeId, message: PeerMessage): PeerMessage {
    this.metrics?.sent(message)
    this.events?.sent(to, message)
    return this.traces === undefined ? message : this.traces.sent(message)
  }

  /** A reply of the engine leaves the node. */
  replied(route: Route, reply: Reply): void {
    this.metrics?.replied(reply)
    this.traces?.replied(reply)
    this.events?.replied(route, reply)
  }

  /** The node core refuses a call that never reached the engine. */
  refused(route: Route, reply: Reply): void {
    this.metrics?.counted(reply)
    this.events?.replied(route, reply)
  }

  /** @returns the Effect to run, inside its trace span */
  effect({ token, effect }: { readonly token: number; readonly effect: unknown }): unknown {
    return this.traces === undefined ? effect : this.traces.effect(token, effect)
  }
}
