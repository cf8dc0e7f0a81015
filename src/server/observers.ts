/**
 * Forwards a replica's activity to its event recorder, metrics and tracer. Observers never affect
 * the node's behavior, except that the tracer attaches its context to outgoing messages.
 */
import type { NodeId } from "../base/NodeId.ts"
import type { ReplicaEventRecorder } from "../telemetry/eventRecorders.ts"
import type { ReplicaMetrics } from "../telemetry/replicaMetrics.ts"
import type { ReplicaTracer } from "../telemetry/replicaTraces.ts"
import type { PeerMessage, Reply } from "../wire/messages/message.ts"
import type { Input, Route } from "./engine/types/input.ts"
import type { Output } from "./engine/types/output.ts"

export class ReplicaObservers {
  private readonly events: ReplicaEventRecorder | undefined
  private readonly metrics: ReplicaMetrics | undefined
  private readonly traces: ReplicaTracer | undefined

  constructor(parts: {
    readonly events?: ReplicaEventRecorder | undefined
    readonly metrics?: ReplicaMetrics | undefined
    readonly traces?: ReplicaTracer | undefined
  }) {
    this.events = parts.events
    this.metrics = parts.metrics
    this.traces = parts.traces
  }

  beforeStep(input: Input): void {
    this.metrics?.before(input)
    this.traces?.before(input)
    this.events?.before(input)
  }

  afterStep(outputs: ReadonlyArray<Output>, counters: { readonly [reason: string]: number }): void {
    this.metrics?.after(outputs)
    this.traces?.after(outputs)
    this.events?.after(outputs, counters)
  }

  /** @returns the message to send, with its trace context */
  onSend(to: NodeId, message: PeerMessage): PeerMessage {
    this.metrics?.sent(message)
    this.events?.sent(to, message)
    return this.traces === undefined ? message : this.traces.sent(message)
  }

  /** Called when a reply from the engine is sent. */
  onReply(route: Route, reply: Reply): void {
    this.metrics?.replied(reply)
    this.traces?.replied(reply)
    this.events?.replied(route, reply)
  }

  /** Called when the replica rejects a call before it reaches the engine. */
  onReject(route: Route, reply: Reply): void {
    this.metrics?.countReply(reply)
    this.events?.replied(route, reply)
  }

  /** @returns the Effect to run, inside its trace span */
  traceEffect({ token, effect }: { readonly token: number; readonly effect: unknown }): unknown {
    return this.traces === undefined ? effect : this.traces.effect(token, effect)
  }
}
