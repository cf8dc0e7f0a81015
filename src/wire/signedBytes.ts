/**
 * Defines the bytes that each kind of signature covers (its *preimage*), and converts proofs into
 * signature verification jobs.
 *
 * Every preimage starts with a domain separation tag. The preimages of votes and requests also
 * contain the group's digest and its epoch. These signatures therefore cannot be replayed in
 * another group or epoch. Section 15 of docs/reference/wire-protocol.md contains test vectors.
 */

import { UINT32_MAX } from "../base/binary.ts"
import { Slab } from "../base/buffers.ts"
import { bytesEqual, concatBytes, encodeAscii, toBigEndian, writeBigEndian } from "../base/bytes.ts"
import { isSmallOrder } from "../base/ed25519.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { Signer, ThresholdScheme, Verifier, VerifyJob } from "../base/ports.ts"
import { sha256 } from "../base/sha256.ts"
import { encoder } from "../base/utf8.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import { isSignature } from "./merkleBatch.ts"
import {
  decodeLane,
  encodeLane,
  getOpenedMs,
  isSession,
  isStopSignSession,
  type LaneKey,
  makeStopSignSession,
  OWNER_BYTES
} from "./messages/laneKey.ts"
import type { Request, RequestProof } from "./messages/message.ts"
import type { Evidence } from "./messages/signedMessage.ts"
import {
  encodeSignedFields,
  type Proof,
  type SignedFields,
  type SignedRequest,
  type ThresholdFields,
  unpackProof
} from "./messages/signedMessage.ts"
import {
  decodeSignatures,
  decodeStopSign,
  ENDORSEMENT,
  encodeStatementPreimage,
  encodeStopSign,
  isSignedBy,
  makeStatement
} from "./statement.ts"

export const KEY_BYTES = 32
export const NONCE_BYTES = 16
const SESSION_DIGEST_BYTES = 16
/** The size of a threshold signature and of each share. No Ed25519 signature has this size. */
export const THRESHOLD_SIGNATURE_BYTES = 48

export const isThresholdSignature = ({ length }: Uint8Array): boolean =>
  length === THRESHOLD_SIGNATURE_BYTES

/** Checks only the length of a phase message's signature, which may be of either scheme. */
export const isPhaseSignature = (bytes: Uint8Array): boolean =>
  isSignature(bytes) || isThresholdSignature(bytes)

/** The group and epoch in which a signature is valid. */
export interface SigningScope {
  /** The group's digest, 32 bytes. */
  readonly digest: Uint8Array
  readonly epoch: number
}

/** Everything that a node needs to sign its own messages and verify those of its peers. */
export interface Keyring {
  readonly scope: SigningScope
  readonly keys: ReadonlyMap<NodeId, Uint8Array>
  readonly signer: Signer
  readonly verifier: Verifier
  /** Returns true if the group admits a client with this key. Absent if it admits every key. */
  readonly isListed?: ((clientKey: Uint8Array) => boolean) | undefined
  /** Required if a phase sets `scheme = THRESHOLD`. */
  readonly threshold?: ThresholdKeyring | undefined
}

/** The public keys that verify a group's threshold signatures. */
export interface ThresholdKeys {
  /** The number of shares that form a signature, which is the size of `system.quorum`. */
  readonly threshold: number
  /** The group's BLS12-381 public key (96 bytes). */
  readonly publicKey: Uint8Array
  /** The public key (96 bytes) of each member's key share. */
  readonly publicShares: ReadonlyMap<NodeId, Uint8Array>
}

export interface ThresholdKeyring {
  readonly keys: ThresholdKeys
  /** This node's secret share of the group's key. */
  readonly keyShare: Uint8Array
  readonly scheme: ThresholdScheme
}

/** No tag is a prefix of another tag, so no signature is valid for two kinds of message. */
const PHASE_MESSAGE = /* @__PURE__ */ encodeAscii("quorate-phase-message/1")
const THRESHOLD_MESSAGE = /* @__PURE__ */ encodeAscii("quorate-threshold-message/1")
const REQUEST = /* @__PURE__ */ encodeAscii("quorate-request/1")
const ANNOUNCEMENT = /* @__PURE__ */ encodeAscii("quorate-announcement/1")

/**
 * Returns the bytes that a member signs to announce its address. They omit the epoch, because a
 * member keeps its address across membership changes.
 */
export const encodeAnnouncementPreimage = (group: string, address: string): Uint8Array =>
  concatBytes(ANNOUNCEMENT, encoder.encode(` ${group} ${address}`))

export const encodePhasePreimage = (
  scope: SigningScope,
  message: Omit<SignedFields, "signature">
): Uint8Array =>
  concatBytes(PHASE_MESSAGE, scope.digest, toBigEndian(scope.epoch, 8), encodeSignedFields(message))

/** The author is always 0, because shares combine only if they cover the same bytes. */
export const encodeThresholdPreimage = (
  scope: SigningScope,
  message: ThresholdFields
): Uint8Array =>
  concatBytes(
    THRESHOLD_MESSAGE,
    scope.digest,
    toBigEndian(scope.epoch, 8),
    encodeSignedFields({ ...message, author: 0 })
  )

/** A dedicated buffer would cost more than hashing a small request. */
const preimageSlab = new Slab()

/** The result may be a view of a larger buffer, so copy it before you retain it. */
export const encodeRequestPreimage = (
  { digest, epoch }: SigningScope,
  { session, index, method, body }: Pick<Request, "session" | "index" | "method" | "body">
): Uint8Array => {
  const bytes = preimageSlab.allocate(
    REQUEST.length + digest.length + 8 + session.length + 8 + 4 + body.length
  )
  bytes.set(REQUEST)
  bytes.set(digest, REQUEST.length)
  let at = writeBigEndian(bytes, REQUEST.length + digest.length, epoch, 8)
  for (let i = 0; i < session.length; i++) bytes[at++] = session.charCodeAt(i)
  at = writeBigEndian(bytes, at, index, 8)
  at = writeBigEndian(bytes, at, method, 4)
  bytes.set(body, at)
  return bytes
}

/**
 * Computes the digest in a session ID. The digest covers the client's key so that no other client
 * can claim the session. It begins with a prefix of that key, so that the reply cache can tell
 * which sessions belong to one client.
 */
export const computeSessionDigest = (
  clientKey: Uint8Array,
  group: Uint8Array,
  nonce: Uint8Array,
  openedAtMs: number
): Uint8Array => {
  const opened = new Uint8Array(8)
  new DataView(opened.buffer).setFloat64(0, openedAtMs)
  const digest = sha256(concatBytes(clientKey, group, nonce, opened))
  digest.set(clientKey.subarray(0, OWNER_BYTES))
  return digest.subarray(0, SESSION_DIGEST_BYTES)
}

const ANONYMOUS_CLIENTS = /* @__PURE__ */ encodeAscii("quorate-anonymous-clients/1")

/**
 * Derives the client key under which a member makes calls on behalf of standard gRPC and Connect
 * clients, which have no keys. Deriving it from the member's own key ties the sessions of these
 * calls to the member, and keeps the member from making calls in any other client's session.
 */
export const deriveAnonymousKey = (memberKey: Uint8Array): Uint8Array =>
  sha256(concatBytes(ANONYMOUS_CLIENTS, memberKey))

/** Returns true if the client with this key opened the session. */
export const ownsSession = (
  scope: SigningScope,
  session: LaneKey,
  clientKey: Uint8Array,
  nonce: Uint8Array
): boolean => {
  if (clientKey.length !== KEY_BYTES || nonce.length !== NONCE_BYTES) return false
  if (!isSession(session)) return false
  const digest = computeSessionDigest(clientKey, scope.digest, nonce, getOpenedMs(session))
  return bytesEqual(encodeLane(session).subarray(-SESSION_DIGEST_BYTES), digest)
}

export interface GroupKeys extends Pick<Keyring, "scope" | "keys"> {
  /** An optional, faster replacement for {@link ownsSession}. */
  readonly ownsSession?: typeof ownsSession
  readonly thresholdKeys?: ThresholdKeys | undefined
  /** Without it, no stop sign is valid. */
  readonly system?: QuorumSystem
}
/** The signatures that must all be valid, or `undefined` if the proof is known to be invalid. */
type Jobs = ReadonlyArray<VerifyJob> | undefined

export const makeRequestJobs = (
  group: GroupKeys,
  session: LaneKey,
  { index, method, body }: Pick<SignedRequest, "index" | "method" | "body">,
  { clientKey: key, nonce, signature }: RequestProof
): Jobs => {
  if (isSession(session) && isStopSignSession(session)) {
    const isBare = key.length + nonce.length === 0
    return isBare ? makeStopSignJobs(group, { session, index, body }, signature) : undefined
  }
  if (!(group.ownsSession ?? ownsSession)(group.scope, session, key, nonce)) return undefined
  const job = makeJob(key, signature, () =>
    encodeRequestPreimage(group.scope, { session, index, method, body })
  )
  return job && [job]
}

/** A stop sign's index is the number of the epoch that it ends. */
const makeStopSignJobs = (
  { scope, keys, system }: GroupKeys,
  { session, index, body }: Pick<Request, "session" | "index" | "body">,
  signatures: Uint8Array
): Jobs => {
  const next = decodeStopSign(body)
  const isCanonical =
    makeStopSignSession(next) === session && bytesEqual(encodeStopSign(next), body)
  if (!isCanonical || index > UINT32_MAX || system === undefined) return undefined
  if (!isSignedBy(system, "oneCorrect", signatures)) return undefined
  const endorsement = makeStatement(ENDORSEMENT, { number: index, digest: scope.digest }, { next })
  const jobs = Array.from(decodeSignatures(signatures), ([node, signature]) => {
    const key = keys.get(node)
    return key && makeJob(key, signature, () => encodeStatementPreimage(endorsement))
  })
  return jobs.every((job) => job !== undefined) ? jobs : undefined
}

export const makeProofJobs = (group: GroupKeys, proof: Proof): Jobs => {
  if (proof.kind === "request")
    return makeRequestJobs(group, decodeLane(proof.session), proof, proof)
  const messages = unpackProof(proof)
  if (proof.kind === "certificate" && proof.thresholdSignature !== undefined) {
    // Votes would go unverified, so a threshold certificate must not contain any.
    if (messages?.length !== 0) return undefined
    const signed = { ...proof, lane: decodeLane(proof.lane), signature: proof.thresholdSignature }
    const job = makeThresholdJob(group.scope, group.thresholdKeys?.publicKey, signed)
    return job && [job]
  }
  const authors = new Set(messages?.map(({ author }) => author))
  return authors.size === messages?.length ? makePhaseJobs(group, messages) : undefined
}

/** Returns the jobs that verify an equivocation: two different messages signed as the same vote. */
export const makeEvidenceJobs = (
  group: GroupKeys,
  { first, second, signatures, ...position }: Evidence
): Jobs => {
  if (signatures === undefined || bytesEqual(first, second)) return undefined
  return makePhaseJobs(group, [
    { ...position, body: first, signature: signatures[0] },
    { ...position, body: second, signature: signatures[1] }
  ])
}

const makePhaseJobs = (group: GroupKeys, messages: ReadonlyArray<SignedFields>): Jobs => {
  const jobs = messages.map((message) => makePhaseJob(group, message))
  return jobs.every((job) => job !== undefined) ? jobs : undefined
}

export const makePhaseJob = (
  { scope, keys }: GroupKeys,
  message: SignedFields
): VerifyJob | undefined => {
  const key = keys.get(message.author)
  if (key === undefined || message.lane.length > 255) return undefined
  return makeJob(key, message.signature, () => encodePhasePreimage(scope, message))
}

const makeThresholdJob = (
  scope: SigningScope,
  key: Uint8Array | undefined,
  { signature, ...fields }: Omit<SignedFields, "author">
): VerifyJob | undefined =>
  key === undefined || fields.lane.length > 255 || !isThresholdSignature(signature)
    ? undefined
    : { key, signature, message: encodeThresholdPreimage(scope, fields) }

const makeJob = (
  key: Uint8Array,
  signature: Uint8Array,
  preimage: () => Uint8Array
): VerifyJob | undefined => {
  // Ed25519 libraries disagree on small-order points, so a Byzantine signer could use such a point
  // to make some nodes accept a signature that other nodes reject.
  if (!isSignature(signature) || isSmallOrder(key) || isSmallOrder(signature)) {
    return undefined
  }
  return new LazyJob(key, signature, preimage)
}

/**
 * A certificate may contain a thousand votes for one large body. Building the preimages on demand
 * avoids holding a copy of that body for every vote. This is a class because V8 represents an
 * object literal that has a getter as a dictionary.
 */
class LazyJob implements VerifyJob {
  readonly key: Uint8Array
  readonly signature: Uint8Array
  private readonly preimage: () => Uint8Array

  constructor(key: Uint8Array, signature: Uint8Array, preimage: () => Uint8Array) {
    this.key = key
    this.signature = signature
    this.preimage = preimage
  }
  get message(): Uint8Array {
    return this.preimage()
  }
}
