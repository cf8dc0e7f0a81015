/** The engine's inputs. The engine has no clock, so `atMs` supplies the node's local time. */
import type { NodeId } from "../../../base/NodeId.ts"
import type { EpochStatus } from "../../../wire/messages/epochStatus.ts"
import type { LaneKey } from "../../../wire/messages/laneKey.ts"
import {
  getPayloadBytes,
  type MethodId,
  type OneWay,
  type PeerMessage,
  type PhaseMessage,
  type Request
} from "../../../wire/messages/message.ts"
import type { EffectOutcome } from "./protocol.ts"
import type { CallRef } from "./reply.ts"
import type { SnapshotMetadata } from "./snapshot.ts"
import type { WalRecord } from "./walRecord.ts"

/** Identifies the client link on which replies are sent. A process never reuses a route. */
export type Route = number

export type Input =
  /** A WAL record. At startup, records are replayed in order before any other input. */
  | { readonly kind: "replay"; readonly record: WalRecord }
  /**
   * Ends replay. The node rejects client sessions that were opened at or before
   * `expiryWatermarkMs`. A node with a WAL passes 0, because replay has already restored the
   * watermark.
   */
  | {
      readonly kind: "started"
      readonly atMs: number
      readonly expiryWatermarkMs: number
      /** The cluster time (`ClusterClock`), used to timestamp new sessions. Defaults to `atMs`. */
      readonly clusterTimeMs?: number
    }
  | {
      readonly kind: "peerUp"
      readonly atMs: number
      /** The cluster time, updated with the clock that the peer has just reported. */
      readonly clusterTimeMs?: number
      /**
       * A correction to the expiry watermark in `started`. A node without a WAL derives the
       * watermark from its start time, which may be wrong until the node learns the cluster time.
       */
      readonly expiryWatermarkMs?: number
      readonly peer: NodeId
      readonly storeId: string
      /** The full names of the phases that the peer has and this node lacks. Defaults to none. */
      readonly addedPhases?: ReadonlyArray<string>
    }
  | { readonly kind: "peerDown"; readonly atMs: number; readonly peer: NodeId }
  | {
      readonly kind: "message"
      readonly atMs: number
      readonly from: NodeId
      readonly message: PeerMessage
      /** For a `progress` message, the size of the messages still queued for its sender. */
      readonly queuedBytes?: number
    }
  /** Fragments of large messages have arrived. `bytes` is their size, by sender. */
  | {
      readonly kind: "arrived"
      readonly atMs: number
      readonly bytes: Readonly<Record<NodeId, number>>
    }
  | {
      readonly kind: "request"
      readonly atMs: number
      readonly route: Route
      readonly request: Request
      /** The client's name for quota purposes, which is the same on all of its links. */
      readonly client?: string
    }
  | {
      readonly kind: "oneWay"
      readonly atMs: number
      readonly route: Route
      readonly message: OneWay
      /** The client's name for quota purposes. */
      readonly client?: string
    }
  | {
      readonly kind: "cancel"
      readonly atMs: number
      readonly route: Route
      readonly session: LaneKey
      readonly index: number
    }
  /** The outcome of the Effect that a `run` output started. */
  | {
      readonly kind: "effectResult"
      readonly atMs: number
      readonly token: number
      readonly result: EffectOutcome
    }
  /** The snapshot that a `fetch` output requested, or a string that explains the failure. */
  | {
      readonly kind: "fetched"
      readonly atMs: number
      readonly protocol: MethodId
      readonly digest: Uint8Array
      readonly result: Uint8Array | string
      /** The verified hashes of the snapshot's chunks, which the node need not compute again. */
      readonly manifest?: Uint8Array | undefined
    }
  /** The threshold signature that a `combine` output requested, or who sent `invalid` shares. */
  | {
      readonly kind: "combined"
      readonly atMs: number
      readonly message: PhaseMessage
      readonly signature?: Uint8Array
      readonly invalid?: ReadonlyArray<NodeId>
    }
  /** While the WAL is full, new multiparty calls are rejected with `resource_exhausted`. */
  | { readonly kind: "logFull"; readonly atMs: number; readonly full: boolean }
  /** Starts the pending Effects that are due. It replaces `tick` before `started`. */
  | { readonly kind: "resumeEffects"; readonly atMs: number }
  /** An operator's command, which may also arrive before `started`. */
  | {
      readonly kind: "operator"
      readonly atMs: number
      readonly action: "retry" | "discard"
      readonly calls: ReadonlyArray<CallRef>
    }
  /** Has the state machines order a stop sign, which the members in `signatures` have endorsed. */
  | {
      readonly kind: "stopSign"
      readonly atMs: number
      readonly next: Uint8Array
      readonly signatures: Uint8Array
    }
  /** Gives a state machine the encoded final state of the previous epoch, before `started`. */
  | {
      readonly kind: "inherit"
      readonly atMs: number
      readonly protocol: MethodId
      readonly snapshot: SnapshotMetadata
      readonly pieces: ReadonlyArray<Uint8Array>
    }
  /** Adds the gaps of an earlier epoch, whose WAL is about to be deleted. */
  | {
      readonly kind: "inheritGaps"
      readonly atMs: number
      readonly epoch: number
      readonly count: number
    }
  /** Moves this engine's epoch to a state such as `closing`. */
  | {
      readonly kind: "epoch"
      readonly atMs: number
      readonly status: EpochStatus
    }
  /** The records that preceded the `barrier` output with this token are durable. */
  | { readonly kind: "durable"; readonly atMs: number; readonly token: number }
  /** Retries one long-poll read per state machine against the current state. */
  | { readonly kind: "retryReads"; readonly atMs: number }
  /** Fires an armed timer regardless of its deadline. For the model checker, which has no clock. */
  | { readonly kind: "timer"; readonly atMs: number; readonly name: string }
  /** Ends the turn, which runs timers and hooks and then sends the turn's phase messages. */
  | { readonly kind: "turnEnd"; readonly atMs: number }
  /**
   * Performs periodic maintenance and ends the turn. It occurs every `tickMs`, or every
   * `idleTickMs` while the node is idle.
   */
  | { readonly kind: "tick"; readonly atMs: number }

/** The inputs that come from a member or a client. */
export type IncomingInput = Extract<Input, { kind: "message" | "request" | "oneWay" | "cancel" }>

/** The inputs that run handlers on behalf of a member or a client, which pays for the work. */
export type SentInput = Exclude<IncomingInput, { kind: "cancel" }>

export const hasSender = (input: Input): input is SentInput =>
  input.kind === "message" || input.kind === "request" || input.kind === "oneWay"

/** Returns the size of an input's payload. */
export const getInputBytes = (input: IncomingInput): number => {
  if (input.kind === "cancel") return 0
  return getPayloadBytes(input.kind === "request" ? input.request : input.message)
}
