/**
 * The event types, and a ring buffer of the most recent events. Nothing is recorded unless the
 * application creates an event log. runPage.ts renders the events as a diagram.
 */
import { assert } from "../base/assert.ts"
import type { ErrorCode } from "../base/errorCode.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { CallStatus } from "../client/callTypes.ts"
import type { Message } from "../wire/messages/message.ts"
import type { Json } from "./json.ts"

/**
 * Identifies a participant in an event: a member by its node ID, or a client by its name.
 * @inline
 */
export type ParticipantId = NodeId | string

/**
 * The call or protocol instance that an event concerns, to the extent that it is known. An instance
 * is identified by its lane and index, and a call by its session and index.
 */
export interface EventDetails {
  /** The lane's name, or the session ID in hexadecimal. */
  readonly lane?: string
  /** The index of the instance within its lane or session. */
  readonly index?: number
  /** The method's full name (`package.Service/Method`), or its ID if the method is unknown. */
  readonly method?: string
  /** The round (ballot or view) of a phase message. */
  readonly round?: number
  /** The key of a subprotocol's instance, such as `epoch=7, proposer=2`. */
  readonly key?: string
  /** A phase message's position among all the phase messages of its sender. */
  readonly sequence?: number
  /** The error code of a failed reply. */
  readonly code?: ErrorCode
  /** The content of a request or phase message that a node received, or of the node's reply. */
  readonly content?: Json
}

type EventBody =
  /** A client started or finished a call. `call` is the call's number on that client. */
  | { readonly kind: "called"; readonly call: number; readonly method: string }
  | {
      readonly kind: "ended"
      readonly call: number
      readonly method: string
      readonly code: CallStatus
    }
  /** A message was queued for sending, or was received. */
  | ({
      readonly kind: "sent"
      readonly to: ParticipantId
      /** The number of the call that a request belongs to. Only the simulator records it. */
      readonly call?: number
      readonly message: Message["kind"]
    } & EventDetails)
  | ({
      readonly kind: "received"
      readonly from: ParticipantId
      readonly message: Message["kind"]
    } & EventDetails)
  /** A handler ran, either for a client's call or for a vote. */
  | ({
      readonly kind: "handled"
      /** The vote's author; absent for a call. */
      readonly author?: NodeId
      /** The value that the author voted for: the result of `agreeOn`, or the message. */
      readonly value?: Json
      /** The kinds of directives (such as `reply`) that it returned, or `effect` for an Effect. */
      readonly directives: ReadonlyArray<string>
    } & EventDetails)
  /** A hook or a timer of the protocol ran. */
  | {
      readonly kind: "hook" | "timer"
      readonly name: string
      readonly directives: ReadonlyArray<string>
    }
  /** A protocol's state changed. `state` is an abbreviated copy of the new state. */
  | { readonly kind: "state"; readonly protocol: string; readonly state: Json }
  /** The node appended a phase message to its write-ahead log. */
  | ({ readonly kind: "logged" } & EventDetails)
  /** The node decided an index of a lane. */
  | ({ readonly kind: "decided" } & EventDetails)
  /** The node produced its final reply to a call. */
  | ({ readonly kind: "final" } & EventDetails)
  /** The node dropped messages. `reason` matches the label of `quorate_node_dropped_total`. */
  | { readonly kind: "dropped"; readonly reason: string; readonly count: number }
  /** The node reported a warning. */
  | { readonly kind: "report"; readonly type: string; readonly detail: string }
  /** The connection to a peer came up or went down. */
  | { readonly kind: "up" | "down"; readonly peer: ParticipantId }
  /** The node started. */
  | { readonly kind: "started" }
  /** The node stopped. `reason` is "crash" if the simulator killed it. */
  | { readonly kind: "halted"; readonly reason: string }
  /** The simulator injected a fault. The event's `at` is "simulator". */
  | { readonly kind: "fault"; readonly type: string; readonly detail: string }
  /** The violation that ended a failed simulation. The event's `at` is "simulator". */
  | {
      readonly kind: "violation"
      readonly property: string
      readonly detail: string
      /** The number of the failing call, if the violation concerns a call. */
      readonly call?: number
      /** The nodes that the violation names. */
      readonly nodes: ReadonlyArray<NodeId>
      /** The votes that led to the violation, each as `LANE/INDEX METHOD ROUND KEY`. */
      readonly causes?: ReadonlyArray<string>
      /** The Byzantine nodes and clients of the run. */
      readonly byzantine: ReadonlyArray<ParticipantId>
    }

/** One event in an {@link EventLog}, as plain data. `kind` determines which fields it has. */
export type LoggedEvent = {
  /** The time of the event, in milliseconds. */
  readonly atMs: number
  /** The participant that recorded the event. */
  readonly at: ParticipantId
} & EventBody
/** The default capacity of an event log. An event takes about 300 bytes. */
export const EVENTS_MAX = 65_536

/**
 * A ring buffer of recent protocol events, for debugging and for message sequence diagrams. Any
 * number of nodes and clients in one process can share it. Enable it with
 * `Telemetry.layerEventLog`.
 */
export class EventLog {
  /** The number of events that were overwritten because the buffer was full. */
  missed = 0
  /** The number of exceptions that listeners have thrown. They do not affect nodes or clients. */
  listenerErrors = 0
  private readonly capacity: number
  private ring: Array<LoggedEvent> = []
  private oldest = 0
  private readonly listeners = new Set<(event: LoggedEvent) => void>()

  /**
   * Creates an empty event log.
   *
   * @param capacity the maximum number of events to keep, by default 65,536. An event takes about
   * 300 bytes.
   * @throws if `capacity` is not a positive integer
   */
  constructor(capacity: number = EVENTS_MAX) {
    assert(
      Number.isSafeInteger(capacity) && capacity >= 1,
      "event log capacity must be a positive integer"
    )
    this.capacity = capacity
  }

  /**
   * Appends an event, overwriting the oldest event if the buffer is full, and notifies listeners.
   */
  push(event: LoggedEvent): void {
    if (this.ring.length < this.capacity) this.ring.push(event)
    else {
      this.ring[this.oldest] = event
      this.oldest = (this.oldest + 1) % this.capacity
      this.missed++
    }
    for (const listener of this.listeners) {
      try {
        listener(event)
      } catch {
        this.listenerErrors++
      }
    }
  }

  /** Returns the buffered events, oldest first. */
  events(): ReadonlyArray<LoggedEvent> {
    return [...this.ring.slice(this.oldest), ...this.ring.slice(0, this.oldest)]
  }

  /**
   * Calls `listener` synchronously for each new event, so the listener must be fast.
   *
   * @returns a function that unsubscribes
   */
  subscribe(listener: (event: LoggedEvent) => void): () => void {
    this.listeners.add(listener)
    return () => this.listeners.delete(listener)
  }
}
