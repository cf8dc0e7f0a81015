/**
 * The proof that a group has authorized a stop sign: the signatures of enough closing members to
 * include a correct one. It replaces a client's signature in a `SignedRequest`.
 *
 * The encoding is a sequence of entries, each a node ID (2 bytes, big-endian) and a signature.
 */
import { concatAll, toBigEndian } from "../base/bytes.ts"
import type { NodeId } from "../base/NodeId.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import { SIGNATURE_BYTES } from "./merkleBatch.ts"

type Signatures = ReadonlyMap<NodeId, Uint8Array>

const ID_BYTES = 2
const ENTRY_BYTES = ID_BYTES + SIGNATURE_BYTES

/** Nodes may use different learners' views, but must accept the same proofs. */
const includesCorrect = (system: QuorumSystem, signatures: Signatures): boolean => {
  const views = Object.keys(system.learners?.named ?? {}).map(system.forLearner)
  return [system, ...views].every((view) => view.isQuorum(signatures.keys(), view.oneCorrect))
}

/** Returns `undefined` if the signers might all be faulty. */
export const encodeStopSignProof = (
  system: QuorumSystem,
  signatures: Signatures
): Uint8Array | undefined =>
  includesCorrect(system, signatures)
    ? concatAll([...signatures].flatMap(([node, bytes]) => [toBigEndian(node, ID_BYTES), bytes]))
    : undefined

/** Returns the signatures, or `undefined` if they would prove nothing even if they were valid. */
export const decodeStopSignProof = (
  system: QuorumSystem,
  proof: Uint8Array
): Signatures | undefined => {
  if (proof.length > system.size * ENTRY_BYTES) return undefined
  const signatures = new Map<NodeId, Uint8Array>()
  for (let at = 0; at + ENTRY_BYTES <= proof.length; at += ENTRY_BYTES)
    signatures.set(256 * proof[at]! + proof[at + 1]!, proof.slice(at + ID_BYTES, at + ENTRY_BYTES))
  // An entry that the map omits would go unverified.
  const isComplete = signatures.size * ENTRY_BYTES === proof.length
  return isComplete && includesCorrect(system, signatures) ? signatures : undefined
}
