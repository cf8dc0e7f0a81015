/**
 * The decoded messages that nodes and clients exchange. `encodeMessage` serializes each message as
 * a `quorate.v1.Envelope`.
 *
 * A member numbers all of its phase messages consecutively, and keeps each message until its peers
 * have *finished* the message's instance and no longer need it. The other messages between members
 * mostly acknowledge phase messages or recover lost ones.
 */
import type { ErrorCode } from "../../base/errorCode.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { TentativePosition } from "../../quorum/Vote.ts"
import type { EpochStatus } from "./epochStatus.ts"
import type { LaneKey } from "./laneKey.ts"

/** The default timeout of a call, after which it fails with `deadline_exceeded`. */
export const CALL_TIMEOUT_MS = 5_000

/** The maximum timeout of a call. A call with a longer timeout fails with `invalid_argument`. */
export const CALL_TIMEOUT_MS_MAX = 3_600_000

/**
 * A method's ID: the 32-bit FNV-1a hash of `package.Service/Method`. It is unique within a node.
 */
export type MethodId = number

/** How a method is invoked. A `hook` is invoked by the node itself rather than by a message. */
export type CallKind = "rpc" | "quorum" | "multiparty" | "phase" | "unicast" | "multicast" | "hook"

/** Length of {@link PhaseMessage.trace}. */
export const TRACE_BYTES = 25

/**
 * A message in a protocol phase. It is logged before it is sent, so that a restarted node resends
 * it unchanged.
 */
export interface PhaseMessage {
  readonly kind: "phase"
  /**
   * The message's position among its sender's phase messages, starting at 1. It is 0 if the message
   * responds to {@link RetransmitByDigest}.
   */
  readonly sequence: number
  readonly lane: LaneKey
  readonly index: number
  readonly method: MethodId
  readonly round: number
  /** If `lane` is a session, the latest {@link Request.ackedBelow} known to the sender, or 0. */
  readonly ackedBelow: number
  readonly body: Uint8Array
  /** The recipients, by default all members. This field is logged but not transmitted. */
  readonly to?: ReadonlyArray<NodeId>
  /** The member that created the message, by default its sender. */
  readonly author?: NodeId
  /** The sender, if it is not the author. This field is not transmitted. */
  readonly relayedBy?: NodeId
  /** If the phase is signed, the author's signature. It is added on sending, and is not logged. */
  signature?: Uint8Array
  /**
   * Set by the receiver if the signature or an embedded proof is invalid. The message does not
   * count as a vote, but it is still processed so that it leaves no gap in the sequence numbers.
   */
  readonly forged?: true
  /**
   * In a traced instance, the trace ID (16 bytes), the sender's span ID (8) and the W3C flags (1).
   * It is neither signed nor logged, and the engine ignores it.
   */
  readonly trace?: Uint8Array
  /** The encoded envelope, which the codec caches so that a broadcast is encoded only once. */
  wire?: Uint8Array
}

/** The `method` of a notice that its sender has given up on a call. It is not a vote. */
export const ABANDONED_METHOD = 0

export const isAbandonment = ({ method }: Pick<PhaseMessage, "method">): boolean =>
  method === ABANDONED_METHOD

/** Identifies a consensus instance. */
export type InstanceRef = Pick<PhaseMessage, "lane" | "index">

/**
 * Asks a member to resend its phase messages, starting at `sequence`. With 0, the member starts at
 * the first message that the requester has not reported as finished.
 */
export interface Retransmit {
  readonly kind: "retransmit"
  readonly sequence: number
}
/** The response to {@link Retransmit}. The sender's phase messages resume at `sequence`. */
export interface Rewind {
  readonly kind: "rewind"
  readonly sequence: number
}
/**
 * Reports that the sender has deleted its phase messages below `sequence`, except for the messages
 * of instances that it has not finished.
 */
export interface Truncated {
  readonly kind: "truncated"
  readonly sequence: number
}
/** Notifies the receiver that it is lagging behind the sender in a lane. */
export interface Lagging {
  readonly kind: "lagging"
  readonly lane: LaneKey
  /** The index below which the sender no longer needs the lane's instances. */
  readonly lowWatermark: number
}
/** Requests a lane's phase messages in the index range [from, to), which the requester dropped. */
export interface RetransmitLane {
  readonly kind: "retransmitLane"
  readonly lane: LaneKey
  readonly from: number
  readonly to: number
}
/**
 * Requests messages that the sender is missing, and that messages it has received reference by
 * digest. They belong to one instance, but may have any author.
 */
export interface RetransmitByDigest {
  readonly kind: "retransmitByDigest"
  readonly lane: LaneKey
  readonly index: number
  /** The concatenated digests of the requested messages, 32 bytes each. */
  readonly body: Uint8Array
}
/** Acknowledges the receiver's phase messages cumulatively, by sequence number. */
export interface Progress {
  readonly kind: "progress"
  /** The sender has received all messages up to this sequence number. */
  readonly received: number
  /** The sender has durably finished the instances of all messages up to this sequence number. */
  readonly finished: number
}
/** A message from one member to another. */
export type PeerMessage =
  | PhaseMessage
  | Retransmit
  | Rewind
  | Truncated
  | Lagging
  | RetransmitLane
  | RetransmitByDigest
  | Progress
  | EpochStatus

/** One attempt of a client's call. */
export interface Request {
  readonly kind: "request"
  readonly session: LaneKey
  /** The call's position in its session, starting at 1. */
  readonly index: number
  /** The client no longer needs the replies to this session's calls below this index. */
  readonly ackedBelow: number
  readonly method: MethodId
  /** The time remaining until the client's deadline, in milliseconds, or 0 if it is unknown. */
  readonly deadlineMs: number
  readonly body: Uint8Array
  /**
   * The node that sends a large reply in full, while the other nodes send only its digest. If it is
   * absent, every node sends the full reply.
   */
  readonly designated?: NodeId | undefined
  /** Present if the method is signed. */
  readonly proof?: RequestProof
  /**
   * The session's nonce, in a request without a `proof`. A node that has authenticated the client's
   * connection combines the nonce with the client's key to verify that the client owns the session.
   */
  readonly nonce?: Uint8Array | undefined
  /** Set by the receiver if a required proof is missing or invalid. */
  readonly forged?: true
  /** The trace context of a traced call; see {@link PhaseMessage.trace}. */
  readonly trace?: Uint8Array | undefined
  /** The output of `encodeMetadata`, if there is any metadata. It is neither signed nor logged. */
  readonly metadata?: Uint8Array | undefined
  /**
   * If a node makes the call on behalf of a standard gRPC or Connect client, this field names
   * that client's account, which has already admitted the call. It is not transmitted.
   */
  readonly caller?: string | undefined
  /** Present if the call entered the group through a mounted route. It is not logged. */
  readonly identity?: RelayedIdentity | undefined
}
/** A member's statement about the standard client on whose behalf the member makes a call. */
export interface RelayedIdentity {
  /** The member. The receiver verifies that the message arrived on this member's relay channel. */
  readonly by: NodeId
  /** The output of `encodeMetadata`, which may be empty. */
  readonly values: Uint8Array
}
/** Proves that a request comes from the client that owns the session. */
export interface RequestProof {
  /** The client's Ed25519 public key (32 bytes). */
  readonly clientKey: Uint8Array
  /** The session's nonce (16 bytes). The session ID contains a digest of the key and the nonce. */
  readonly nonce: Uint8Array
  /** The client's signature of the request. */
  readonly signature: Uint8Array
}
/** A unicast or multicast message, which receives no reply. */
export interface OneWay {
  readonly kind: "oneWay"
  readonly method: MethodId
  readonly body: Uint8Array
  /** See {@link Request.metadata}. */
  readonly metadata?: Uint8Array | undefined
  /** See {@link Request.identity}. */
  readonly identity?: RelayedIdentity | undefined
  /** Set by the receiver if a proof embedded in the message is invalid. */
  readonly forged?: true
}
/** Notifies a node that the client has stopped waiting for a call. */
export interface Cancel {
  readonly kind: "cancel"
  readonly session: LaneKey
  /** See {@link Request.nonce}. */
  readonly nonce?: Uint8Array | undefined
  readonly index: number
}
/** A message from a client to a node. */
export type ClientMessage = Request | OneWay | Cancel

/**
 * A node's reply to a request. Without a `code`, the body is the result. With `epoch_closing` or
 * `epoch_ended`, the group's membership is changing, and the body is an encoded chain.
 */
export interface Reply {
  readonly kind: "reply"
  readonly session: LaneKey
  readonly index: number
  readonly body: Uint8Array
  readonly code?: ErrorCode
  readonly detail?: string
  /** Marks a provisional result, from which the final reply may differ. Never set with `code`. */
  readonly tentative?: TentativePosition
  /**
   * With `redirect`, the node that accepts the call. Without a code, the designated node that sends
   * the full result, in which case the body is only the result's SHA-256 digest.
   */
  readonly node?: NodeId
  /** The leader to which the client may route this method. Only successful replies contain it. */
  readonly leader?: NodeId
  /** With `session_expired`, the node rejects all sessions that were opened up to this time. */
  readonly expiryWatermarkMs?: number
  /** The output of `encodeStatus`, if a handler failed the call or set headers or trailers. */
  readonly status?: Uint8Array | undefined
}

/** A part of a request or reply of state transfer. */
export interface TransferPart {
  readonly kind: "transfer"
  readonly body: Uint8Array
  /** The number of bytes in the later parts. */
  readonly left: number
}

export type Message = PeerMessage | ClientMessage | Reply | TransferPart

/** Returns the size of the variable parts of a message: body, metadata, identity and status. */
export const getPayloadBytes = (message: Message): number => {
  const { kind } = message
  if (kind === "reply") return message.body.length + (message.status?.length ?? 0)
  if (kind !== "request" && kind !== "oneWay") return "body" in message ? message.body.length : 0
  const { body, identity, metadata } = message
  return body.length + (identity?.values.length ?? 0) + (metadata?.length ?? 0)
}

/**
 * Returns the ID by which the `method` field of a signed message or certificate names its phase.
 * The ID is the 32-bit FNV-1a hash of the name.
 *
 * @param fullName the method's ASCII name, such as `"pbft.v1.Pbft/Prepare"`
 * @source Fowler, Noll, Vo 1991
 */
export const getMethodId = (fullName: string): MethodId => {
  let hash = 0x811c9dc5
  for (let i = 0; i < fullName.length; i++) {
    hash = Math.imul(hash ^ fullName.charCodeAt(i), 0x01000193) >>> 0
  }
  return hash
}
