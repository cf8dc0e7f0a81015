/**
 * Proofs: signed messages that members embed in other messages (proto/quorate/v1/proof.proto). A
 * node verifies their signatures before a handler receives the enclosing message.
 */
import { concatBytes, toBigEndian } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { sha256 } from "../../base/sha256.ts"
import { COUNT_MAX, decodeLane, encodeLane, type LaneKey } from "./laneKey.ts"
import type { MethodId, PhaseMessage } from "./message.ts"

/**
 * A phase message with its author's signature, which any node can verify. It corresponds to
 * `quorate.v1.SignedMessage`. Obtain it from `context.proof`, and decode it with `Proof.read`.
 */
export interface SignedMessage {
  /** The lane's name, or the session ID (22 bytes) if the phase belongs to a call. */
  readonly lane: Uint8Array
  /** The index of the instance within its lane or session. */
  readonly index: number
  /** The phase's ID: the FNV-1a hash of `package.Service/Method`. */
  readonly method: MethodId
  /** The message's round. */
  readonly round: number
  /** The member that signed the message. */
  readonly author: NodeId
  /** The encoded message, exactly as it was sent. */
  readonly body: Uint8Array
  /** The author's Ed25519 signature (64 bytes), plus a Merkle path if it signed a batch. */
  readonly signature: Uint8Array
}

/**
 * A quorum certificate: signed votes from several members for one phase, instance and round. It
 * corresponds to `quorate.v1.Certificate`. Obtain it from `votes.certificate`.
 *
 * A node verifies the signatures before a handler receives a certificate, but does not check that
 * the signers form a quorum. Use `Proof.agreed` for that check.
 *
 * @example
 * ```ts
 * import type { NodeId, Proof } from "quorate"
 *
 * export const getSigners = (certificate: Proof.Certificate): ReadonlyArray<NodeId> =>
 *   certificate.votes.map((vote) => vote.author)
 * ```
 */
export interface Certificate {
  /** The lane's name, or the session ID (22 bytes) if the phase belongs to a call. */
  readonly lane: Uint8Array
  /** The index of the instance within its lane or session. */
  readonly index: number
  /** The phase's ID: the FNV-1a hash of `package.Service/Method`. */
  readonly method: MethodId
  /** The round of the votes. */
  readonly round: number
  /** The encoded message that the members voted for. */
  readonly body: Uint8Array
  /** The signatures, sorted by author. */
  readonly votes: Array<{
    /** The member that signed the vote. */
    readonly author: NodeId
    /** The encoded message that this member signed, if it differs from the certificate's `body`. */
    readonly body?: Uint8Array | undefined
    /** The author's Ed25519 signature (64 bytes), plus a Merkle path if it signed a batch. */
    readonly signature: Uint8Array
  }>
  /**
   * The group's threshold signature (48 bytes), if the phase sets `scheme = THRESHOLD`. It proves
   * that `system.quorum` signed `body`, without naming the signers, so `votes` is empty.
   */
  readonly thresholdSignature?: Uint8Array | undefined
}

/**
 * A request with its client's signature, which any node can verify. It corresponds to
 * `quorate.v1.SignedRequest`. Obtain it from `context.proof`, and decode it with
 * `Proof.readRequest`.
 */
export interface SignedRequest {
  /** The session ID (22 bytes), which is derived from `clientKey` and `nonce`. */
  readonly session: Uint8Array
  /** The call's sequence number within its session. */
  readonly index: number
  /** The method's ID: the FNV-1a hash of `package.Service/Method`. */
  readonly method: MethodId
  /** The encoded request, exactly as it was sent. */
  readonly body: Uint8Array
  /** The client's Ed25519 public key (32 bytes). */
  readonly clientKey: Uint8Array
  /** The session's random nonce (16 bytes). */
  readonly nonce: Uint8Array
  /** The client's Ed25519 signature (64 bytes), plus a Merkle path if it signed a batch. */
  readonly signature: Uint8Array
}

/** A proof that is embedded in a message. */
export type Proof =
  | ({ readonly kind: "message" } & SignedMessage)
  | ({ readonly kind: "certificate" } & Certificate)
  | ({ readonly kind: "request" } & SignedRequest)

/**
 * Returns true if all signatures are valid, including those of the proofs nested in these proofs.
 * With `isShallow`, it checks only who has signed the proofs, so their content must not be used.
 * @inline
 */
export type ProofVerifier = (proofs: ReadonlyArray<Proof>, isShallow?: boolean) => boolean

/** The signed fields of a phase message, together with its author and signature. */
export type SignedFields = Pick<PhaseMessage, "lane" | "index" | "method" | "round" | "body"> & {
  readonly author: NodeId
  readonly signature: Uint8Array
}

/** What the shares of a threshold signature cover. Every member signs the same fields. */
export type ThresholdFields = Omit<SignedFields, "author" | "signature">

/** Canonically encodes the fields that a phase message's signature covers, including the author. */
export const encodeSignedFields = (message: Omit<SignedFields, "signature">): Uint8Array => {
  const lane = encodeLane(message.lane)
  return concatBytes(
    toBigEndian(lane.length, 1),
    lane,
    toBigEndian(message.index, 8),
    toBigEndian(message.method, 4),
    toBigEndian(message.round, 8),
    toBigEndian(message.author, 4),
    message.body
  )
}

export const MESSAGE_DIGEST_BYTES = 32

/**
 * Returns the digest by which other messages reference this message. It excludes the signature, so
 * that signing a message again cannot give it a second identity.
 */
export const digestMessage = (message: Omit<SignedFields, "signature">): Uint8Array => {
  const { lane, index, method, round, author, body } = message
  const header = `${lane}/${index}/${method}/${round}/${author}`
  const cached = DIGESTS.get(body)
  if (cached?.header === header) return cached.digest
  const digest = sha256(encodeSignedFields(message))
  DIGESTS.set(body, { header, digest })
  return digest
}

/**
 * A handler that waits for a message to be accepted computes its digest on every run. Without this
 * cache, one small message could make a node hash all waiting messages again.
 */
const DIGESTS = /* @__PURE__ */ new WeakMap<Uint8Array, { header: string; digest: Uint8Array }>()

const isInRange = (value: number): boolean =>
  Number.isInteger(value) && value >= 0 && value <= COUNT_MAX

/** Returns the messages of a proof, or `undefined` if its index or round is out of range. */
export const unpackProof = (
  proof: SignedMessage | Certificate
): ReadonlyArray<SignedFields> | undefined => {
  const { index, method, round } = proof
  if (!isInRange(index) || !isInRange(round) || index === 0) return undefined
  const position = { lane: decodeLane(proof.lane), index, method, round }
  if (!("votes" in proof)) {
    return [{ ...position, author: proof.author, body: proof.body, signature: proof.signature }]
  }
  return proof.votes.map(({ author, body = proof.body, signature }) => ({
    ...position,
    author,
    body,
    signature
  }))
}

export const toSignedMessage = ({ lane, index, ...message }: SignedFields): SignedMessage => ({
  lane: encodeLane(lane),
  index,
  method: message.method,
  round: message.round,
  author: message.author,
  body: message.body,
  signature: message.signature
})

/** @param messages a non-empty list of votes for the same instance, phase and round */
export const makeCertificate = (messages: ReadonlyArray<SignedFields>): Certificate => {
  const { lane, index, method, round, body } = messages[0]!
  return {
    lane: encodeLane(lane),
    index,
    method,
    round,
    body,
    votes: messages.map((message) => ({
      author: message.author,
      ...(message.body !== body && { body: message.body }),
      signature: message.signature
    }))
  }
}

export const makeThresholdCertificate = (
  { lane, index, method, round, body }: ThresholdFields,
  thresholdSignature: Uint8Array
): Certificate => ({
  lane: encodeLane(lane),
  index,
  method,
  round,
  body,
  votes: [],
  thresholdSignature
})

/** Evidence of equivocation: two values from one author for the same instance, phase and round. */
export interface Evidence {
  readonly author: NodeId
  readonly lane: LaneKey
  readonly index: number
  readonly method: MethodId
  readonly round: number
  readonly first: Uint8Array
  readonly second: Uint8Array
  /** In a signed phase, the two signatures, which prove the equivocation to a third party. */
  readonly signatures?: readonly [Uint8Array, Uint8Array]
}
