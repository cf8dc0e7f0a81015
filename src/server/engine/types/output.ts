/**
 * The engine's outputs. An output may leave the node only when every `store` record that it depends
 * on is durable, whether the same input or an earlier input produced that record. The host enforces
 * this by queuing all outputs in order, and releasing them as the records become durable.
 */

import type { NodeId } from "../../../base/NodeId.ts"
import type { Blob } from "../../../state/blob.ts"
import { formatLane, type LaneKey } from "../../../wire/messages/laneKey.ts"
import type { MethodId, PeerMessage, PhaseMessage, Reply } from "../../../wire/messages/message.ts"
import type { Evidence } from "../../../wire/messages/signedMessage.ts"
import type { Route } from "./input.ts"
import type { WalRecord } from "./walRecord.ts"

export type Output =
  /** Appends a record to the WAL. A step emits at most one record, as its first output. */
  | {
      readonly kind: "store"
      readonly record: WalRecord
      /** Set if a message in the record replaces this node's message from a lower round. */
      readonly replacesSent?: true
    }
  | { readonly kind: "send"; readonly to: NodeId; readonly message: PeerMessage }
  | { readonly kind: "reply"; readonly route: Route; readonly reply: Reply }
  /** Requests a `durable` input, which the host delays just as it would delay a reply. */
  | { readonly kind: "barrier"; readonly token: number }
  /** Runs an Effect, whose outcome returns as an `effectResult` input unless it is interrupted. */
  | {
      readonly kind: "run"
      readonly token: number
      readonly effect: unknown
      /** The call that the Effect serves, if there is one. */
      readonly about?: ReportSubject | undefined
    }
  | { readonly kind: "interrupt"; readonly token: number }
  /**
   * Combines the shares in a quorum of matching votes, and ends with a `combined` input. This
   * node's own vote may not have a share yet, in which case the host creates the share first.
   */
  | { readonly kind: "combine"; readonly votes: ReadonlyArray<ThresholdVote> }
  /** Makes a snapshot available for state transfer until members stop requesting it. */
  | { readonly kind: "offer"; readonly protocol: MethodId; readonly blob: Blob }
  /**
   * Downloads a snapshot from the members that offer it, and ends with a `fetched` input. Repeating
   * the output adds sources. A protocol fetches one snapshot at a time.
   */
  | {
      readonly kind: "fetch"
      readonly protocol: MethodId
      readonly digest: Uint8Array
      readonly length: number
      readonly from: ReadonlyArray<NodeId>
    }
  /** The protocol wants a different state, so its current fetch should fail if it is stuck. */
  | { readonly kind: "fetchWaiting"; readonly protocol: MethodId }
  /** Advertised to clients in hellos: sessions opened at or before this time are rejected. */
  | { readonly kind: "expiryWatermark"; readonly expiryWatermarkMs: number }
  /** Confirms the input `inheritGaps`. */
  | { readonly kind: "gapsInherited"; readonly epoch: number }
  /**
   * What a member's or client's input has cost, for the sender's work budget. The engine emits it
   * last, and only if the option `reportsWork` is set.
   */
  | {
      readonly kind: "work"
      /** The number of varints that the engine and the handlers decoded. */
      readonly varints: number
    }
  /** An event for the operator. */
  | {
      readonly kind: "report"
      readonly type: ReportKind
      readonly detail: string
      readonly about?: ReportSubject
      /** The exception behind the event, whose stack belongs in the log. */
      readonly thrown?: unknown
    }
  /** A member has violated the protocol in a way that no correct member would. */
  | {
      readonly kind: "fault"
      readonly of: NodeId
      readonly fault: Fault
      readonly evidence?: Evidence
    }
  /** The node must shut down, for example because the state machine or `evolve` threw. */
  | { readonly kind: "halt"; readonly reason: string; readonly thrown?: unknown }

/** A vote in a threshold-signed phase. The message's `signature` is its author's share. */
export interface ThresholdVote {
  readonly author: NodeId
  readonly message: PhaseMessage
}

/** The kinds of protocol violation. */
export type Fault =
  | "malformed"
  /** The index or round in the message differs from that in its envelope. */
  | "key_mismatch"
  | "bad_signature"
  /** The member relayed another author's message in a phase that does not permit relaying. */
  | "unsigned_author"
  | "equivocation"
  /** The member sent an invalid frame or exceeded its flow-control credit. */
  | "bad_link"
  /** The member resent a message that this node did not request. */
  | "duplicate"

/** The member, lane and instance that a report concerns. */
export interface ReportSubject {
  readonly peer?: NodeId
  readonly lane?: LaneKey
  readonly index?: number
  /** For the report `event`: the fixed phrase that names it. */
  readonly event?: string
}

export type ReportKind =
  /** An incident that a protocol or a penalty reports. */
  | "event"
  | "handler_threw"
  /** A handler forwarded a value that conflicts with a message that this node has already sent. */
  | "other_value"
  | "effect_failed"
  | "effect_parked"
  | "gap"
  | "stuck"
  | "truncated"
  | "equivocation"
  | "bad_signature"
  | "penalty"
  | "ignored"
  | "fetch_failed"
  | "state_nearly_full"

/** Returns the `call` annotation for a report, or `undefined` if it concerns no instance. */
export const formatCall = ({ lane, index = 0 }: ReportSubject): string | undefined =>
  lane === undefined ? undefined : `${formatLane(lane)}/${index}`
