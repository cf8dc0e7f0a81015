/**
 * The port through which hosts open connections and serve calls: HTTP/2 in production, memory in
 * tests. It has plain callbacks, because every message passes here. None of its functions throws.
 */
import type { DescService } from "@bufbuild/protobuf"
import * as Context from "effect/Context"
import type * as Effect from "effect/Effect"
import { NO_BYTES } from "../../base/bytes.ts"
import type { ErrorCode } from "../../base/errorCode.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type {
  Connection,
  ConnectionEvents,
  Crypto,
  Signer,
  UnaryEndpoints
} from "../../base/ports.ts"
import type { FetchResult } from "../../replica/transfer/download.ts"
import type { FetchRange, RangeReply } from "../../replica/transfer/offers.ts"
import type { Sha256 } from "../../state/blob.ts"
import type { Hello } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { LaneKey } from "../../wire/messages/laneKey.ts"
import type { ClientMessage, MethodId, Reply, RequestProof } from "../../wire/messages/message.ts"

/** The ids of a call on the unary transport, which it carries in headers. */
export interface UnaryIds {
  readonly session: LaneKey
  readonly index: number
  readonly ackedBelow: number
  /** The client's signature; signed methods only. */
  readonly proof?: RequestProof
}
/** A call of a method at one node, outside links. */
export interface UnaryCall {
  /** "package.Service/Method" */
  readonly method: string
  readonly body: Uint8Array
  /** Milliseconds that the caller waits; 0: unknown. */
  readonly deadlineMs: number
  /** The caller's address for quotas. Absent: unknown. */
  readonly address?: string | undefined
  /** `oneWay`: the call gets no reply, so it needs no ids. `undefined`: a plain client calls. */
  readonly ids: UnaryIds | "oneWay" | undefined
  /** The trace context of the caller, if it traces this call. */
  readonly trace?: Uint8Array | undefined
  /** The encoded metadata of the call, if any. */
  readonly metadata?: Uint8Array | undefined
}
export interface UnaryReply {
  readonly body: Uint8Array
  readonly metadata?: Uint8Array | undefined
  readonly code?: ErrorCode
  readonly detail?: string
  readonly node?: NodeId
  readonly expiryWatermarkMs?: number
}

export interface UnaryError extends UnaryReply {
  readonly code: ErrorCode
}
export const makeUnaryError = (code: ErrorCode, detail: string): UnaryError => ({
  body: NO_BYTES,
  code,
  detail
})

/** A member's request for a range of an offered state, outside links. */
export interface FetchCall extends FetchRange {
  readonly groupDigest: Uint8Array
  /** The member that asks. */
  readonly node: NodeId
  /** Proves that the member asks: this host sent it the token over their link. */
  readonly token: Uint8Array
}
/** Fetches ranges from one host. It connects with the first request. */
export interface FetchChannel {
  /** Calls `done` once, not within this call. */
  readonly request: (call: FetchCall, done: (result: FetchResult) => void) => void
  readonly close: () => void
}

/** The other end of a link of unary calls between members. */
export interface UnaryPeer extends UnaryEndpoints {
  readonly address: string
  /** "package.Service/Method" of a method id. */
  readonly methodName: (method: MethodId) => string | undefined
}

/** Serves calls that come outside links. */
export interface UnaryHandler {
  /**
   * Calls `done` once. Returns a function that ends this; `done` then never runs. A call whose
   * connection broke goes on, because its client repeats it.
   */
  readonly unary: (
    call: UnaryCall,
    done: (reply: UnaryReply) => void
  ) => (why?: "canceled" | "broke") => void
}

/** The services of a host at its address. */
export interface HostServices extends UnaryHandler {
  readonly accept: (connection: Connection) => ConnectionEvents
  /** The services whose methods plain clients may call. */
  readonly services: ReadonlyArray<DescService>
  /** Those that reflection describes. Absent: none. */
  readonly reflectedServices?: ReadonlyArray<DescService>
  /**
   * Returns whether a service can answer calls here, and `undefined` if it does not run here. The
   * service `""` stands for all. Absent: nothing is ready.
   */
  readonly isReady?: (service: string) => boolean | undefined
  /** Returns the node's hello, or why it refuses this client. */
  readonly exchangeHello: (theirs: Hello) => Hello | Goodbye
  /** Returns where to call a member that dials by unary calls, or why the node refuses it. */
  readonly peer?: (ends: UnaryEndpoints) => UnaryPeer | Goodbye
  /** Returns a range, or why the node refuses the caller. Absent: it offers nothing. */
  readonly fetch?: (call: FetchCall) => RangeReply | Goodbye
  /** Called when a connection is dropped because of what came in on it. */
  readonly onProtocolError: (remote: string, what: string) => void
}

export interface Listener {
  /** Refuses new connections and calls from now on. */
  readonly stopAccepting: () => void
  /** Ends all connections, within `shutdownMs`. */
  readonly close: Effect.Effect<void>
}

/** Tells the operator why a host cannot listen, and what to do. */
export interface ListenFailure {
  readonly reason: string
  readonly hint: string
}

/** A client's channel to one node, over a link or by unary calls. */
export interface ClientChannel {
  readonly isOpen: boolean
  /** Returns false if the channel is down, or the method is unknown. */
  readonly send: (message: ClientMessage) => boolean
  /** Called every `tickMs`: drops calls whose deadline has passed. */
  readonly tick: () => void
  readonly close: () => void
}
export interface ClientChannelOptions {
  readonly address: string
  readonly hello: Hello
  readonly limits: Limits
  /** Returns why the client refuses the node, if it does. */
  readonly check: (theirs: Hello) => Goodbye | undefined
  /** "package.Service/Method" of a method id; `undefined`: this client has not called it. */
  readonly methodName: (method: number) => string | undefined
  readonly onUp: (theirs: Hello) => void
  /** @param goodbye the reason, if one side refused the other */
  readonly onDown: (why: string, goodbye?: Goodbye) => void
  readonly onReply: (reply: Reply) => void
}

export class Transport extends Context.Service<
  Transport,
  {
    /**
     * Opens a connection, to an address as `getLinkTarget` makes it. A failure ends it, with the
     * reason in `closed`.
     * @param key the public key of the member to reach, by which discovery finds its address
     */
    readonly dial: (address: string, events: ConnectionEvents, key?: Uint8Array) => Connection
    /** True: all connections have TLS, also to addresses that do not ask for it. Default: false. */
    readonly isSecure?: boolean
    /** The same by unary calls, to a member. Absent: this transport has no unary calls. */
    readonly dialUnary?: (peer: UnaryPeer, events: ConnectionEvents) => Connection
    /** Serves `host` at `address`. */
    readonly listen: (address: string, host: HostServices) => Effect.Effect<Listener, ListenFailure>
    /** Opens a client's channel by unary calls. Absent: clients use links. */
    readonly openUnaryChannel?: (options: ClientChannelOptions) => ClientChannel
    /** Opens a channel to fetch ranges from a host. `key` has the same meaning as in `dial`. */
    readonly openFetchChannel: (address: string, limits: Limits, key?: Uint8Array) => FetchChannel
    /** Makes an ed25519 key for a client. Absent: clients of this transport sign nothing. */
    readonly makeKey?: () => Signer
    /** For digests of answers. Default: an implementation in JavaScript. */
    readonly sha256?: Sha256
    /** Cryptography for authenticated and encrypted links. Absent: all links are plaintext. */
    readonly crypto?: Crypto
  }
>()("quorate/Transport") {}
