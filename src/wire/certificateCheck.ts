/**
 * Checks the signers and values of a quorum certificate. It does not verify signatures.
 *
 * To save space, a certificate stores one shared message `body`. A vote carries its own body only
 * if its author signed different bytes.
 */
import { bytesEqual } from "../base/bytes.ts"
import { RankSet } from "../base/rankSet.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import type { Quorum } from "../quorum/quorumPredicate.ts"
import { type VoteValue, valuesEqual } from "../quorum/tally.ts"
import type { Certificate } from "./messages/signedMessage.ts"

/**
 * Returns true if the certificate's signers form the quorum, and every signer voted for the same
 * value as the shared body.
 *
 * @param agreeOn extracts the value, for phases in which matching votes may have different bytes
 */
export const isQuorumCertificate = (
  system: QuorumSystem,
  certificate: Certificate,
  quorum: Quorum,
  agreeOn?: (body: Uint8Array) => VoteValue
): boolean => {
  // A threshold signature does not name its signers, so it proves only the quorum it was dealt for.
  if (certificate.thresholdSignature !== undefined) return quorum === system.quorum
  if (!votesAgree(certificate, agreeOn)) return false
  const ranks = certificate.votes.map(({ author }) => system.rank(author))
  return ranks.every((rank) => rank >= 0) && quorum.has(RankSet.of(system.size, ranks))
}

/** Returns true if every vote that carries its own body has the same value as the shared body. */
export const votesAgree = (
  { body, votes }: Certificate,
  agreeOn: ((body: Uint8Array) => VoteValue) | undefined
): boolean =>
  votes.every((vote) => {
    if (vote.body === undefined || bytesEqual(vote.body, body)) return true
    try {
      return agreeOn !== undefined && valuesEqual(agreeOn(vote.body), agreeOn(body))
    } catch {
      // A Byzantine author can sign bytes that fail to decode.
      return false
    }
  })
