/**
 * The interfaces through which Quorate's protocol logic, which performs no I/O itself, reaches the
 * clock, the disk, cryptography and connections. The runtime and the Node.js adapters implement
 * them in production. The simulator substitutes deterministic implementations, which is why a seed
 * can reproduce a run.
 *
 * Start reading src/base here. The directory depends on no other part of Quorate, and contains:
 * - Shared definitions: NodeId.ts, errorCode.ts, version.ts, and limits.ts, which holds the
 *   configurable limits. checkLimits.ts verifies that the limits are consistent with each other.
 * - Encodings: binary.ts implements the protobuf wire format on top of bytes.ts and utf8.ts, and
 *   metadata.ts uses it for call metadata. byteAccumulator.ts reassembles fragmented messages.
 * - Allocation: buffers.ts pools memory, and wrappingWriter.ts avoids copies of large values.
 * - Integrity checks: crc32.ts, sha256.ts and ed25519.ts. native.ts looks up faster versions.
 * - Data structures for hot paths: rankSet.ts (sets of members), ringMap.ts and fifo.ts.
 * - Admission control: rateLimiter.ts and fairShare.ts.
 * - Testing and diagnostics: assert.ts, coverageMark.ts, prng.ts, errorMessage.ts and
 *   formatCount.ts.
 * - runToEnd.ts, which runs an incremental computation synchronously.
 */
import type { NodeId } from "./NodeId.ts"

/**
 * The maximum size of a frame during the handshake. A larger frame closes the connection, and so
 * does more than `HANDSHAKE_FRAMES_MAX` times this size in total.
 */
export const HANDSHAKE_FRAME_BYTES_MAX = 4_096

/** The number of maximum-size frames that a node reads from a link before it is authenticated. */
export const HANDSHAKE_FRAMES_MAX = 8

export interface Clock {
  /** Returns the Unix time in whole milliseconds. The result never decreases. */
  readonly nowMs: () => number
}

/** A description of a failed disk operation, written for the operator. */
export type DiskFailure = string

/**
 * A directory of append-only files. The synchronous functions serve startup and membership changes.
 * Writes report their result through a callback, and each file has at most one write in flight.
 */
export interface Disk {
  /** The directory's path, for logs and errors. */
  readonly path: string
  /** Returns the sorted file names, excluding files that the implementation uses internally. */
  readonly list: () => ReadonlyArray<string>
  /**
   * Returns the contents of a file.
   *
   * @throws Error with a message for the operator. Its `hint` property explains how to fix the
   * problem, and its `dataLoss` property is true if the data is unreadable or missing.
   */
  readonly read: (name: string) => Uint8Array
  /**
   * Reads a file into `into`, starting at offset `from`, until the buffer is full or the file ends.
   * Returns the number of bytes read, and throws the same errors as `read`.
   */
  readonly readInto: (name: string, from: number, into: Uint8Array) => number
  /**
   * Like `readInto`, but does not block. It calls `done` asynchronously, either with the number of
   * bytes read or with the error that `readInto` would throw. It may stop before the file ends.
   */
  readonly readAsync: (
    name: string,
    from: number,
    into: Uint8Array,
    done: (result: number | Error) => void
  ) => void
  /**
   * Makes a file and its directory entry durable, including data that a killed process wrote
   * without syncing. It is used only at startup, and throws the same errors as `read`.
   */
  readonly sync: (name: string) => void
  /** Creates a file that contains `bytes`, and syncs it and the directory. */
  readonly create: (name: string, bytes: Uint8Array) => void
  /** Truncates a file to `length` bytes and syncs it. Used only at startup. */
  readonly truncate: (name: string, length: number) => void
  /**
   * Appends `chunks` to a file, syncs the file and calls `done`, possibly synchronously. A missing
   * file is created durably. The caller may reuse the memory of `chunks` once `done` is called.
   *
   * The file of the latest append may end with preallocated space (see src/server/wal/format.ts).
   * The next process must truncate that space before it appends.
   */
  readonly append: (
    name: string,
    chunks: ReadonlyArray<Uint8Array>,
    done: (failure: DiskFailure | undefined) => void
  ) => void
  /** Deletes a file if it exists, syncs the directory and calls `done`. */
  readonly remove: (name: string, done: (failure: DiskFailure | undefined) => void) => void
  /** Opens a subdirectory, creating it if necessary. Absent if subdirectories are unsupported. */
  readonly openDirectory?: (name: string) => Disk
  /** Deletes a subdirectory and its contents if it exists, then calls `done`. */
  readonly removeDirectory?: (
    name: string,
    done: (failure: DiskFailure | undefined) => void
  ) => void
  /**
   * Durably moves files or directories into a subdirectory. It never overwrites: if a name is
   * already in use, it appends `.later` to the name. It throws the same errors as `read`.
   */
  readonly moveInto?: (folder: string, names: ReadonlyArray<string>) => void
  /** Releases the directory and its open files, once any write in flight has completed. */
  readonly close: (onReleased?: () => void) => void
}

/**
 * Encrypts a host's connections and authenticates them with its key. Each encrypted connection runs
 * inside an ordinary one, and reports the other host's key as `peerKey`.
 */
export interface Encryption {
  /** Returns an encrypted connection inside the one that `open` returns. */
  readonly dial: (
    events: ConnectionEvents,
    open: (events: ConnectionEvents) => Connection
  ) => Connection
  /**
   * Passes a connection to `accept`, which is encrypted if the dialer of `outer` asks for that.
   * Returns the callbacks for `outer`.
   */
  readonly accept: (
    outer: Connection,
    accept: (connection: Connection) => ConnectionEvents
  ) => ConnectionEvents
}

/**
 * Verifies an Ed25519 signature (RFC 8032), which takes about 0.1 ms. Returns false if the key or
 * the signature is invalid.
 */
export type VerifySignature = (
  key: Uint8Array,
  message: Uint8Array,
  signature: Uint8Array
) => boolean

/** Signs messages with one Ed25519 private key (RFC 8032). */
export interface Signer {
  /** The corresponding public key (32 bytes). */
  readonly publicKey: Uint8Array
  /** Returns the signature (64 bytes), which is always the same for the same message. */
  readonly sign: (message: Uint8Array) => Uint8Array
  /** Returns the private key in PKCS #8 PEM format. Encrypted links need it for TLS. */
  readonly exportPrivateKey?: () => string
}

/** A signature to verify. It is an Ed25519 signature, except in a {@link ThresholdScheme}. */
export interface VerifyJob {
  /** The signer's public key. */
  readonly key: Uint8Array
  /** The signed bytes. Read this property once, because it may be recomputed on each access. */
  readonly message: Uint8Array
  /** The signature. */
  readonly signature: Uint8Array
}
/** Verifies Ed25519 signatures in batches. */
export interface Verifier {
  /**
   * Calls `done` with one result per job, in order. It may call `done` synchronously, or later if
   * another thread verifies the signatures.
   *
   * @param turnJobs the number of jobs in all batches that the node is submitting together, which
   * shows whether another thread is worth its overhead. Defaults to `jobs.length`.
   * @param sender a member's ID or a client's account. Senders take turns, and all clients together
   * get as many turns as all members, so that no number of clients can hold up a member.
   */
  readonly verify: (
    jobs: ReadonlyArray<VerifyJob>,
    done: (valid: ReadonlyArray<boolean>) => void,
    turnJobs?: number,
    sender?: NodeId | string
  ) => void
  /** Verifies one signature on the calling thread. */
  readonly verifySync: (job: VerifyJob) => boolean
}

/** One member's share of a threshold signature. */
export interface SignatureShare {
  /** The member that signed. Its ID is the point at which the dealer evaluated its polynomial. */
  readonly author: NodeId
  /** The member's signature under its key share (48 bytes). */
  readonly signature: Uint8Array
}

/**
 * Threshold BLS signatures on the curve BLS12-381, with 32-byte key shares, 48-byte signatures and
 * 96-byte public keys. `quorate/bls` implements this interface in a worker thread. Each function
 * may call `done` synchronously or later, and does not modify or retain its arguments afterward.
 */
export interface ThresholdScheme {
  /** Signs a message with a member's secret key share. The result is deterministic. */
  readonly sign: (
    keyShare: Uint8Array,
    message: Uint8Array,
    done: (signature: Uint8Array) => void
  ) => void
  /**
   * Verifies a signature share under a member's public share, or a combined signature under the
   * group's public key. A point is invalid if it is malformed, not canonically encoded, the
   * identity, or outside the prime-order subgroup, so each message has only one valid signature.
   */
  readonly verify: (job: VerifyJob, done: (isValid: boolean) => void) => void
  /** Like {@link verify}, but on the calling thread. */
  readonly verifySync: (job: VerifyJob) => boolean
  /**
   * Interpolates the group's signature from a threshold of shares by distinct authors. They may be
   * invalid, so the caller must verify the result.
   */
  readonly combine: (
    shares: ReadonlyArray<SignatureShare>,
    done: (signature: Uint8Array) => void
  ) => void
}

/** The unit of data that a {@link Connection} carries. */
export interface Packet {
  /** A serialized frame, or the next bytes of an encrypted connection that runs inside. */
  readonly frame: Uint8Array
}

/** The callbacks through which a transport reports the events of one {@link Connection}. */
export interface ConnectionEvents {
  /**
   * Called for each incoming packet, in order. The receiver may retain the packet's bytes.
   *
   * @param release lets the transport reuse the packet's memory. The receiver may call it once, if
   * it has kept no view of the bytes.
   */
  readonly onPacket: (packet: Packet, release?: () => void) => void
  /** Called when `backlogBytes` returns to 0. It is never called from within `send`. */
  readonly onDrain: () => void
  /**
   * Called when the peer or a proxy stops accepting new streams, as with an HTTP/2 GOAWAY during a
   * shutdown. The current stream stays open. Called at most once, and only on the dialing side.
   */
  readonly onGoAway: (why: string) => void
  /**
   * Called once when the connection has closed. It is never called from within `send` or `close`.
   */
  readonly onClose: (reason: string) => void
}

/**
 * The endpoints of a link that is tunneled through unary RPCs. Unlike a streaming link, which can
 * serve several groups, a tunneled link connects two members of a single group.
 */
export interface UnaryEndpoints {
  /** The group's name. */
  readonly group: string
  /** The ID of the local member. */
  readonly from: NodeId
  /** The ID of the remote member. */
  readonly to: NodeId
}

/** An ordered, bidirectional stream of packets between two hosts, as provided by a `Transport`. */
export interface Connection {
  /** The peer's address, for logs and errors. */
  readonly remote: string
  /** The connection's endpoints, if it is tunneled through unary calls with one packet per call. */
  readonly unary?: UnaryEndpoints | undefined
  /** The key that the peer has proved to hold. It is set before the first packet, or never. */
  readonly peerKey?: Uint8Array | undefined
  /** The number of bytes that are queued but not yet written to the socket. */
  readonly backlogBytes: number
  /** Queues a packet. Packets are sent in order. Has no effect after `close`. */
  readonly send: (packet: Packet) => void
  /**
   * Like `send`, for a frame that is the concatenation of `parts`, which must not be modified.
   * Without this method, the link joins the parts, which copies large messages.
   */
  readonly sendParts?: (parts: ReadonlyArray<Uint8Array>) => void
  /**
   * Marks the handshake as complete. Until then, a frame larger than `HANDSHAKE_FRAME_BYTES_MAX` (4
   * KiB by default) closes the connection, which limits the memory that an unauthenticated peer can
   * consume.
   */
  readonly markAuthenticated: () => void
  /** Flushes the queued packets, then closes the connection. */
  readonly close: () => void
}
