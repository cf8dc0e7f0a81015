/**
 * Decoding and verification of proofs: signed messages, signed requests, quorum certificates and
 * evidence of equivocation.
 *
 * A signature covers a message's position as well as its body, so that the message cannot be
 * replayed elsewhere.
 */

import type { DescMessage, DescService, MessageShape } from "@bufbuild/protobuf"
import { bytesEqual } from "../base/bytes.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { VerifyJob } from "../base/ports.ts"
import { tryOrUndefined } from "../base/tryOrUndefined.ts"
import type { Group } from "../group/Group.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Quorum } from "../quorum/quorumPredicate.ts"
import type { VoteValue } from "../quorum/tally.ts"
import type { Vote } from "../quorum/Vote.ts"
import type { CallId } from "../server/engine/types/directive.ts"
import { isQuorumCertificate, votesAgree } from "../wire/certificateCheck.ts"
import { toRootJob } from "../wire/merkleBatch.ts"
import { decodeLane } from "../wire/messages/laneKey.ts"
import { getMethodId, type MethodId } from "../wire/messages/message.ts"
import {
  type Certificate,
  digestMessage,
  type ProofVerifier,
  type SignedMessage,
  type SignedRequest,
  unpackProof
} from "../wire/messages/signedMessage.ts"
import { makeEvidenceJobs, makeProofJobs } from "../wire/signedBytes.ts"
import { getCodec } from "./codec.ts"
import { makeProofFinder } from "./findProofs.ts"
import type { KeyOf, Received, ServiceOf } from "./method.ts"
import { getMethods } from "./methodOptions.ts"
import type { Verified } from "./verified.ts"

export { getMethodId } from "../wire/messages/message.ts"
export type {
  Certificate,
  SignedMessage,
  SignedRequest
} from "../wire/messages/signedMessage.ts"
export type { Verified } from "./verified.ts"

/**
 * Decodes a message that arrived inside a `bytes` field, such as a batch that the node has
 * reconstructed from fragments, and verifies its proofs as the node does for a phase message.
 * Verification blocks the node, unless the node has recently verified the same signatures.
 *
 * @param verifier the `verifier` from the handler's context
 * @returns the message, or `undefined` if it is malformed or contains an invalid proof
 * @example
 * ```ts
 * import { Proof, type Service } from "quorate"
 * import { SignedRequestSchema } from "quorate/gen/quorate/v1/proof_pb.js"
 *
 * export const admitEncoded = (context: Service.BaseContext, bytes: Uint8Array) => {
 *   const request = Proof.verify(context.verifier, SignedRequestSchema, bytes)
 *   return request === undefined ? context.ignore("invalid request") : context.admit(request)
 * }
 * ```
 */
export const verify = <Schema extends DescMessage>(
  verifier: ProofVerifier,
  schema: Schema,
  bytes: Uint8Array
): Verified<MessageShape<Schema>> | undefined => {
  const message = tryOrUndefined(() => getCodec(schema).decode(bytes) as MessageShape<Schema>)
  if (message === undefined || !verifier(makeProofFinder(schema)?.(message) ?? [])) return undefined
  return assumeVerified(message)
}

/**
 * Marks a message as verified without checking it. Use it only for a message that this node has
 * encoded itself while the message was verified, for example to store it as bytes.
 */
export const assumeVerified = <T>(message: T): Verified<T> => message as Verified<T>

/**
 * The decoded content of a signed message or certificate.
 * @inline
 */
type SignedContent<Message> = {
  /** The decoded phase message. */
  readonly message: Message
  /** The index of the instance within its lane or session. */
  readonly index: number
  /** The round in which the message was sent. */
  readonly round: number
}

/**
 * Decodes a verified message or certificate. It does not check that a certificate's signers form a
 * quorum. Use {@link agreed} for that check.
 *
 * @param service the generated service class
 * @param phase the local name of the expected phase, such as `"prepare"`
 * @returns the content, or `undefined` if the proof belongs to a different phase or fails to decode
 */
export const read = <M, K extends KeyOf<M, "phase"> & string>(
  service: ServiceOf<M>,
  phase: K,
  proof: Verified<SignedMessage | Certificate>
): SignedContent<Received<M, K>> | undefined => {
  const message = decode(service.descriptor, phase, proof)
  const { index, round } = proof
  return message && { message: message as Received<M, K>, index, round }
}

/**
 * Returns the SHA-256 digest (32 bytes) by which other messages can reference a signed message. It
 * covers the author, lane, index, phase, round and body. It excludes the signature, so signing a
 * message again cannot change its digest.
 */
export const digestOf = ({ lane, ...message }: Omit<SignedMessage, "signature">): Uint8Array =>
  digestMessage({ ...message, lane: decodeLane(lane) })

/**
 * The decoded content of a quorum certificate. `message` is the decoded `body` of the certificate.
 * If the phase's `agreeOn` compares only part of a message, individual signers may have signed
 * messages that differ from `message` in the other parts. `votes` contains what each one signed.
 * @inline
 */
type CertifiedContent<Message> = SignedContent<Message> & {
  /**
   * Each signer's message, sorted by node ID. The messages differ only if `agreeOn` allows it. The
   * list is empty for a threshold certificate, which does not name its signers.
   */
  readonly votes: ReadonlyArray<Vote<Message>>
}

/**
 * Decodes a verified certificate, and checks that its signers form a quorum and voted for the same
 * value. You must still check that the certificate is for the index and round that you expect.
 *
 * @param service the generated service class
 * @param phase the local name of the expected phase
 * @param quorum the quorum that the signers must form, such as `system.quorum`. A threshold
 * certificate satisfies only `system.quorum`.
 * @param agreeOn extracts the agreed value from an encoded message. By default, all votes must have
 * identical bytes.
 * @returns the content, or `undefined` if a check fails or a vote fails to decode
 * @example
 * ```ts
 * import { Proof, type QuorumSystem } from "quorate"
 * import { HotStuff } from "./gen/hotstuff/v1/hotstuff_quorate.ts"
 *
 * export const getCertifiedBlocks = (
 *   certificate: Proof.Verified<Proof.Certificate>,
 *   system: QuorumSystem
 * ) =>
 *   Proof.agreed(HotStuff, "vote", certificate, system, system.quorum)?.message.blocks
 * ```
 */
export const agreed = <M, K extends KeyOf<M, "phase"> & string>(
  service: ServiceOf<M>,
  phase: K,
  certificate: Verified<Certificate>,
  system: QuorumSystem,
  quorum: Quorum,
  agreeOn?: (body: Uint8Array) => VoteValue
): CertifiedContent<Received<M, K>> | undefined => {
  if (!isQuorumCertificate(system, certificate, quorum, agreeOn)) return undefined
  const first = read(service, phase, certificate)
  if (first === undefined) return undefined
  const votes: Array<Vote<Received<M, K>>> = []
  for (const { author, body } of certificate.votes) {
    const vote = body === undefined ? first : read(service, phase, { ...certificate, body })
    if (vote === undefined) return undefined
    votes.push({ from: author, message: vote.message })
  }
  return { ...first, votes }
}

/** Returns true if the certificate proves that the checkpoint at its `round` is stable. */
export const isStableCheckpoint = <M>(
  { descriptor }: ServiceOf<M>,
  certificate: Verified<Certificate>,
  system: QuorumSystem
): boolean =>
  certificate.method === getMethodId(`${descriptor.typeName}/Checkpoint`) &&
  isQuorumCertificate(system, certificate, system.quorum)

/**
 * Decodes a client's verified request.
 *
 * @param service the generated service class
 * @param method the local name of the expected `MULTIPARTY` method
 * @returns the request and its call ID, or `undefined` if the request is for a different method or
 * fails to decode
 */
export const readRequest = <M, K extends KeyOf<M, "multiparty"> & string>(
  service: ServiceOf<M>,
  method: K,
  signed: Verified<SignedRequest>
): { readonly message: Received<M, K>; readonly call: CallId } | undefined => {
  const message = decode(service.descriptor, method, signed)
  const { session, index } = signed
  return message && { message: message as Received<M, K>, call: { session, index, method } }
}

const decode = (
  descriptor: DescService,
  name: string,
  { method, body }: { readonly method: MethodId; readonly body: Uint8Array }
): object | undefined => {
  const info = getMethods(descriptor).find((it) => it.name === name)
  if (info?.id !== method) return undefined
  try {
    return getCodec(info.desc.input).decode(body)
  } catch {
    // A valid signature does not imply a valid encoding, because the author may be Byzantine.
    return undefined
  }
}

/**
 * Returns true if `signature` is a valid Ed25519 signature of `message` under the public `key` (32
 * bytes). On Node.js, use `NodeGroup.verify` from `quorate/platform-node`.
 * @inline
 */
type Verify = (key: Uint8Array, message: Uint8Array, signature: Uint8Array) => boolean

/**
 * Options for {@link verifyCertificate}.
 * @inline
 */
interface CertificateOptions {
  /**
   * The function that verifies signatures: `NodeGroup.verify`, or for a threshold-signed phase, the
   * BLS verifier from `quorate/bls`.
   */
  readonly verify: Verify
  /** The full name of the phase that the votes must belong to: `package.Service/Method`. */
  readonly method: string
  /**
   * Selects the quorum that the signers must form.
   *
   * @defaultValue `system.quorum`
   */
  readonly quorum?: (system: QuorumSystem) => Quorum
  /**
   * Extracts the value on which the votes must agree from an encoded message. If the phase defines
   * `agreeOn`, this function should decode the message and return the same value.
   *
   * @defaultValue all votes must have identical bytes
   */
  readonly agreeOn?: (body: Uint8Array) => VoteValue
}

/**
 * The result of {@link verifyCertificate}: the `authors` of a valid certificate, or the `reason`
 * why the certificate is invalid.
 * @inline
 */
type CertificateVerdict =
  | {
      /** Whether the certificate is valid. */
      readonly isValid: true
      /** The members that signed the certificate. Empty for a threshold certificate. */
      readonly authors: ReadonlyArray<NodeId>
    }
  | {
      /** Whether the certificate is valid. */
      readonly isValid: false
      /** The reason why the certificate is invalid. */
      readonly reason: string
    }

/**
 * Verifies that a quorum of the group signed a certificate's lane, index, round and body. It needs
 * only the public keys in the group file, so a third party can run it offline.
 *
 * @param group the group's configuration (epoch) at the time when the certificate was signed
 * @returns the signers, or the reason why the certificate is invalid
 */
export const verifyCertificate = (
  group: Group["Service"],
  certificate: Certificate,
  { verify, method, quorum = (system) => system.quorum, agreeOn }: CertificateOptions
): CertificateVerdict => {
  const { digest, keys, thresholdKeys, system } = group
  if (keys.size === 0) return makeRejection("the group file has no keys")
  if (certificate.method !== getMethodId(method))
    return makeRejection(`certificate is not for phase ${method}`)
  const scope = { digest, epoch: 0 }
  const jobs = makeProofJobs(
    { scope, keys, thresholdKeys },
    { ...certificate, kind: "certificate" }
  )
  if (certificate.thresholdSignature !== undefined) {
    const job = jobs?.[0]
    if (thresholdKeys === undefined) return makeRejection("the group file has no threshold keys")
    if (job === undefined || !verify(job.key, job.message, job.signature))
      return makeRejection("invalid threshold signature")
    return isQuorumCertificate(system, certificate, quorum(system))
      ? { isValid: true, authors: [] }
      : makeRejection("a threshold signature proves only the default quorum")
  }
  if (jobs === undefined)
    return makeRejection("certificate contains a duplicate vote or a vote from a non-member")
  const invalidIndex = jobs.findIndex((job) => !isValid(job, verify))
  const authors = certificate.votes.map(({ author }) => author)
  if (invalidIndex >= 0)
    return makeRejection(`invalid signature from node ${authors[invalidIndex]}`)
  if (!votesAgree(certificate, agreeOn))
    return makeRejection("certificate contains votes for different values")
  if (!isQuorumCertificate(system, certificate, quorum(system), agreeOn)) {
    return makeRejection(`nodes ${authors.join(", ")} do not form a quorum`)
  }
  return { isValid: true, authors }
}

/**
 * Evidence of equivocation: two conflicting messages from one member for the same phase, instance
 * and round. A node reports it through the `penalties.onEvidence` option.
 */
export interface Evidence {
  /** The member that sent both messages. */
  readonly author: NodeId
  /**
   * Whether both messages are signed, so that {@link verifyEvidence} can check them. Unsigned
   * messages prove nothing to a third party.
   */
  readonly proven: boolean
  /** The conflicting messages, which have the same author, lane, index, method and round. */
  readonly messages: readonly [SignedMessage, SignedMessage]
}
/**
 * The result of {@link verifyEvidence}: the `author` that equivocated, or the `reason` why the
 * evidence is invalid.
 * @inline
 */
type EvidenceVerdict =
  | {
      /** Whether the evidence proves an equivocation. */
      readonly isValid: true
      /** The member that equivocated. */
      readonly author: NodeId
    }
  | {
      /** Whether the evidence proves an equivocation. */
      readonly isValid: false
      /** The reason why the evidence is invalid. */
      readonly reason: string
    }

/**
 * Verifies that a member equivocated by signing two different messages for the same lane, index,
 * phase and round. It needs only the public keys in the group file, so a third party can run it
 * offline.
 *
 * @param group the group's configuration (epoch) at the time when the messages were signed
 * @returns the faulty member, or the reason why the evidence is invalid
 */
export const verifyEvidence = (
  group: Group["Service"],
  { messages }: Pick<Evidence, "messages">,
  { verify }: { readonly verify: Verify }
): EvidenceVerdict => {
  const { digest, keys } = group
  const [first, second] = messages
  const { author } = first
  if (!isSamePosition(first, second))
    return makeRejection("the two messages differ in author, lane, index, phase or round")
  const [firstUnpacked, secondUnpacked] = messages.flatMap((signed) => unpackProof(signed) ?? [])
  if (firstUnpacked === undefined || secondUnpacked === undefined)
    return makeRejection("message index is out of range")
  const { body, signature, ...position } = firstUnpacked
  const signatures = [signature, secondUnpacked.signature] as const
  const evidence = { ...position, first: body, second: secondUnpacked.body, signatures }
  const jobs = makeEvidenceJobs({ scope: { digest, epoch: 0 }, keys }, evidence)
  if (jobs === undefined)
    return makeRejection(`the messages are identical, or node ${author} has no key`)
  const isSigned = jobs.every((job) => isValid(job, verify))
  return isSigned
    ? { isValid: true, author }
    : makeRejection(`invalid signature from node ${author}`)
}

const isValid = (job: VerifyJob, verify: Verify): boolean => {
  const { key, message, signature } = toRootJob(job)
  return verify(key, message, signature)
}

const isSamePosition = (a: SignedMessage, b: SignedMessage): boolean =>
  a.author === b.author &&
  a.index === b.index &&
  a.method === b.method &&
  a.round === b.round &&
  bytesEqual(a.lane, b.lane)

const makeRejection = (reason: string): { readonly isValid: false; readonly reason: string } => ({
  isValid: false,
  reason
})
