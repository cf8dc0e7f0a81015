/**
 * Proofs: signed messages that members show each other, as in proto/quorate/v1/proof.proto. Their
 * signatures are verified before a handler sees the message that holds them.
 */
import { concatBytes, toBigEndian } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { sha256 } from "../../base/sha256.ts"
import { COUNT_MAX, decodeLane, encodeLane, type LaneKey } from "./laneKey.ts"
import type { MethodId, PhaseMessage } from "./message.ts"

/** `quorate.v1.SignedMessage` */
export interface SignedMessage {
  readonly lane: Uint8Array
  readonly index: number
  readonly method: MethodId
  readonly round: number
  readonly author: NodeId
  readonly body: Uint8Array
  readonly signature: Uint8Array
}

/** `quorate.v1.Certificate` */
export interface Certificate {
  readonly lane: Uint8Array
  readonly index: number
  readonly method: MethodId
  readonly round: number
  readonly body: Uint8Array
  readonly votes: Array<{
    readonly author: NodeId
    /** Absent: that of the certificate. */
    readonly body?: Uint8Array | undefined
    readonly signature: Uint8Array
  }>
}

/** `quorate.v1.SignedRequest` */
export interface SignedRequest {
  readonly session: Uint8Array
  readonly index: number
  readonly method: MethodId
  readonly body: Uint8Array
  readonly clientKey: Uint8Array
  readonly nonce: Uint8Array
  readonly signature: Uint8Array
}

/** A proof found in a message. */
export type Proof =
  | ({ readonly kind: "message" } & SignedMessage)
  | ({ readonly kind: "certificate" } & Certificate)
  | ({ readonly kind: "request" } & SignedRequest)

/** The signed fields of a phase message, with author and signature. */
export type SignedFields = Pick<PhaseMessage, "lane" | "index" | "method" | "round" | "body"> & {
  readonly author: NodeId
  readonly signature: Uint8Array
}

/** The fields of a phase message that its signature covers, and its author. */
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

/** The name of a message: a digest without the signature, so that nobody can give it another. */
export const digestMessage = (message: Omit<SignedFields, "signature">): Uint8Array =>
  sha256(encodeSignedFields(message))

const isInRange = (value: number): boolean =>
  Number.isInteger(value) && value >= 0 && value <= COUNT_MAX

/** Returns the messages of a proof, or `undefined` if its index or round is out of range. */
export const unpackProof = (
  proof: SignedMessage | Certificate
): ReadonlyArray<SignedFields> | undefined => {
  const { index, method, round } = proof
  if (!isInRange(index) || !isInRange(round) || index === 0) return undefined
  const at = { lane: decodeLane(proof.lane), index, method, round }
  if (!("votes" in proof)) {
    return [{ ...at, author: proof.author, body: proof.body, signature: proof.signature }]
  }
  return proof.votes.map(({ author, body = proof.body, signature }) => ({
    ...at,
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

/** @param messages of one phase and round, at least one */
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

/** Two values of one author for one (lane, index, phase, round). */
export interface Evidence {
  readonly author: NodeId
  readonly lane: LaneKey
  readonly index: number
  readonly method: MethodId
  readonly round: number
  readonly first: Uint8Array
  readonly second: Uint8Array
  /** Prove the equivocation to anybody. Absent where the phase is not signed. */
  readonly signatures?: readonly [Uint8Array, Uint8Array]
}
