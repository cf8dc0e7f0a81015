/**
 * The interface through which hosts open connections and serve calls. Production uses the sockets
 * in src/platform-node.
 *
 * A transport carries two kinds of traffic:
 * - Links run Quorate's own wire protocol (src/link).
 * - Unary calls are ordinary RPCs. Standard gRPC and Connect clients use them, and so does the
 *   "unary" transport, which replaces streams between members on networks that block streaming.
 */
import type { DescService } from "@bufbuild/protobuf"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { NO_BYTES } from "../../base/bytes.ts"
import type { ErrorCode } from "../../base/errorCode.ts"
import type {
  Connection,
  ConnectionEvents,
  Encryption,
  Signer,
  UnaryEndpoints,
  VerifySignature
} from "../../base/ports.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { MethodId } from "../../wire/messages/message.ts"

/** A standard client's call, which arrives at a node as a unary RPC instead of over a link. */
export interface UnaryCall {
  /** The method's full name, in the form `package.Service/Method`. */
  readonly method: string
  /** The encoded request. */
  readonly body: Uint8Array
  /** The caller's timeout in milliseconds, or 0 if it is unknown. */
  readonly deadlineMs: number
  /** The caller's address, which quotas apply to. Absent if it is unknown. */
  readonly address?: string | undefined
  /** The trace context of the caller, if it traces this call. */
  readonly trace?: Uint8Array | undefined
  /** The encoded metadata of the call, if any. */
  readonly metadata?: Uint8Array | undefined
  /** Whether the caller of a `QUORUM` method asks for this node's own reply. */
  readonly isSingleNode?: boolean | undefined
  /**
   * Present if the call polls a stream for a standard client. All polls of a stream carry the same
   * signal, which is aborted when the client's request ends.
   */
  readonly stream?: AbortSignal | undefined
  /**
   * Present if the call passed through the interceptors of an application's router. `identity` is
   * the encoded result of `identify`. A transport must never set this field.
   */
  readonly mounted?: { readonly identity: Uint8Array } | undefined
}
/** A node's response to a {@link UnaryCall}. */
export interface UnaryReply {
  /** The encoded reply. */
  readonly body: Uint8Array
  /** The encoded Connect code, error details, headers and trailers that the handler set, if any. */
  readonly status?: Uint8Array | undefined
  /** If the node made a call on behalf of a standard client and it failed, how far the call got. */
  readonly progress?: {
    readonly tookEffect: "maybe" | "no"
    readonly needed: number
    readonly received: number
  }
  /** The error code. Absent if the call succeeded. */
  readonly code?: ErrorCode
  /** A human-readable explanation of the error. */
  readonly detail?: string
}

export interface UnaryError extends UnaryReply {
  readonly code: ErrorCode
}
export const makeUnaryError = (code: ErrorCode, detail: string): UnaryError => ({
  body: NO_BYTES,
  code,
  detail
})

/** The remote member of a link that is tunneled through unary calls. */
export interface UnaryPeer extends UnaryEndpoints {
  /** The remote member's address. */
  readonly address: string
  /** Returns the full name (`package.Service/Method`) for a method ID, if the method is known. */
  readonly methodName: (method: MethodId) => string | undefined
}

/** Serves calls that arrive as unary RPCs instead of over a link. */
export interface UnaryHandler {
  /**
   * Starts a unary call, and calls `done` once with the response.
   *
   * @returns a function that abandons the call, after which `done` is never called
   */
  readonly unary: (call: UnaryCall, done: (reply: UnaryReply) => void) => () => void
}

/**
 * The callbacks that a `Transport` invokes for incoming connections and calls at a listening
 * address.
 */
export interface HostServices extends UnaryHandler {
  /** Accepts an incoming connection, and returns the callbacks for that connection's events. */
  readonly accept: (connection: Connection) => ConnectionEvents
  /** The services that standard gRPC and Connect clients may call. */
  readonly services: ReadonlyArray<DescService>
  /**
   * The services that are open to standard clients, which gRPC server reflection describes. The
   * other services accept only small requests.
   */
  readonly reflectedServices?: ReadonlyArray<DescService>
  /**
   * Returns the error with which `unary` would reject any call to a method, so that the transport
   * does not have to read the request.
   */
  readonly checkUnary?: (method: string) => UnaryError | undefined
  /** Returns the addresses in the group files, whose names are valid in a `Host` header. */
  readonly getAddresses?: () => ReadonlyArray<string>
  /**
   * Answers a health check. Returns whether `service` can serve calls, or `undefined` if it does
   * not run on this host. The empty string stands for all services. If absent, no service is ready.
   */
  readonly isReady?: (service: string) => boolean | undefined
  /**
   * Handles a member that connects over the unary transport. Returns how to call that member back,
   * or the reason for rejection.
   */
  readonly peer?: (ends: UnaryEndpoints) => UnaryPeer | Goodbye
  /** Called when the transport drops a connection because it received invalid data. */
  readonly onProtocolError: (remote: string, what: string) => void
}

/** A handle for an address that a `Transport` is listening on. */
export interface Listener {
  /** Rejects new connections and calls from now on. */
  readonly stopAccepting: () => void
  /** Closes all connections, within the `shutdownMs` limit (1 second by default). */
  readonly close: Effect.Effect<void>
}

/** Explains why a host failed to listen, and how to fix the problem. */
export interface ListenFailure {
  /** What is wrong. */
  readonly reason: string
  /** How to fix the problem. */
  readonly hint: string
}

/**
 * The Effect service through which nodes and clients open connections and serve calls. The
 * `NodeGroup` layers in `quorate/platform-node` provide the network implementation, so you need to
 * implement it only for a custom transport.
 *
 * Its functions use plain callbacks, because every message passes through them, and must not throw.
 *
 * @example
 * ```ts
 * import { Layer } from "effect"
 * import type { Group, Transport } from "quorate"
 * import { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * declare const group: Layer.Layer<Group>
 * declare const transport: Layer.Layer<Transport>
 *
 * // A client needs a group and a transport.
 * export const Client = ReliableBroadcast.layer.pipe(Layer.provide([group, transport]))
 * ```
 */
export class Transport extends Context.Service<
  Transport,
  {
    /**
     * Opens a connection. A failure to connect is reported through `events.onClose`.
     *
     * @param address the remote `host:port`, with the prefix `https://` or `tcp://` if needed
     * @param key the remote member's public key, which service discovery can use to find its
     * address
     */
    readonly dial: (address: string, events: ConnectionEvents, key?: Uint8Array) => Connection
    /**
     * Opens a connection to a member that is tunneled through unary calls. Absent if the transport
     * does not support unary calls.
     */
    readonly dialUnary?: (peer: UnaryPeer, events: ConnectionEvents) => Connection
    /**
     * Starts serving `host` at `address` (`host:port`). Fails if it cannot listen on the address.
     */
    readonly listen: (address: string, host: HostServices) => Effect.Effect<Listener, ListenFailure>
    /** Generates an Ed25519 key for a client. If absent, clients cannot sign requests. */
    readonly makeKey?: () => Signer
    /** Verifies the members' statements about epochs. If absent, signed statements are rejected. */
    readonly verify?: VerifySignature
    /**
     * Returns the encryption for a host with this key, or the reason why it cannot use the signer.
     * If absent, only plaintext links work.
     *
     * @param onProtocolError is called when a connection is dropped because of invalid data
     */
    readonly makeEncryption?: (
      signer: Signer,
      onProtocolError: HostServices["onProtocolError"]
    ) => Encryption | string
  }
>()("quorate/Transport") {}

export const ENCRYPTION_HINT = "use a key file, and the transport of quorate/platform-node"

/** Returns the encryption for a host, or the reason why it supports only plaintext links. */
export const getEncryption = (
  { makeEncryption }: Transport["Service"],
  signer: Signer | undefined,
  onProtocolError: HostServices["onProtocolError"] = () => {}
): Encryption | string => {
  if (makeEncryption === undefined) return "the transport has no makeEncryption function"
  return signer === undefined ? "there is no private key" : makeEncryption(signer, onProtocolError)
}

/**
 * Lets links that were just closed write their last frames, before the process may exit. TLS and
 * HTTP/2 each hold a write until a later iteration of the event loop. It never waits for a peer.
 */
export const flushClosedLinks: Effect.Effect<void> = Effect.gen(function* () {
  // `Effect.repeat` would add Effect's schedules to every client's bundle.
  for (let i = 0; i < 4; i++)
    yield* Effect.callback<void>((resume) => void setImmediate(resume, Effect.void))
})
