/**
 * Validates the certificates in `ViewChange` and `NewView` messages. A valid signature is not
 * enough, because a Byzantine replica can sign anything.
 *
 * @source Castro and Liskov, OSDI 1999, section 4.4
 */
import { fromBinary } from "@bufbuild/protobuf"
import { type NodeId, Proof, type QuorumSystem } from "quorate"
import {
  type NewViewMessage,
  Pbft,
  type ViewChangeMessage,
  VoteSchema
} from "../../gen/pbft/v1/pbft_quorate.ts"
import { getWindow } from "./checkpoints.ts"
import { NULL_DIGEST } from "./state.ts"

/**
 * Returns true if a quorum has signed the message's stable checkpoint and each of its prepared
 * certificates. The certificates must come from earlier views, and there may be at most one per
 * slot of the window, because more would not fit in a `NewView` message.
 */
export const isValidViewChange = (
  system: QuorumSystem,
  { view, stable, prepared }: Proof.Verified<ViewChangeMessage>
): boolean => {
  if (stable !== undefined && !Proof.isStableCheckpoint(Pbft, stable, system)) return false
  const stableSlot = stable?.round ?? 0
  const last = stableSlot + getWindow(system)
  const slots = prepared.map(({ index }) => index)
  const getPrepared = (proof: Proof.Verified<Proof.Certificate>) =>
    Proof.agreed(Pbft, "prepare", proof, system, system.quorum)
  return (
    slots.every((slot, i) => slot > (slots[i - 1] ?? stableSlot) && slot <= last) &&
    prepared.every((proof) => (getPrepared(proof)?.round ?? view) < view)
  )
}

/** Returns the shortest prefix of the votes that forms a quorum. */
const takeQuorum = <Vote extends { readonly author: NodeId }>(
  votes: ReadonlyArray<Vote>,
  system: QuorumSystem
): Array<Vote> => {
  const authors = votes.map(({ author }) => author)
  return votes.filter((_, i) => !system.isQuorum(authors.slice(0, i)))
}

/**
 * Removes the votes that a certificate does not need. A replica that had to wait for a batch may
 * hold a vote from every member, but `getWindow` leaves room for only a quorum in each slot.
 */
export const dropSurplusVotes = (
  certificate: Proof.Verified<Proof.Certificate>,
  system: QuorumSystem
) => ({
  ...certificate,
  votes: takeQuorum(certificate.votes, system)
})

/**
 * Reduces a certificate to a quorum of its smallest votes, and returns it with an upper bound on
 * its size. A Byzantine replica can pad its vote, so keeping all votes could make the certificate
 * too large to send.
 */
export const trimCertificate = (
  certificate: Proof.Verified<Proof.Certificate>,
  system: QuorumSystem
) => {
  const sorted = certificate.votes
    .map((vote) => ({ ...vote, body: vote.body ?? certificate.body }))
    .sort((a, b) => a.body.length - b.body.length)
  const votes = takeQuorum(sorted, system)
  const bytes = votes.reduce(
    (sum, { body }) => sum + body.length + VOTE_OVERHEAD_BYTES,
    VOTE_OVERHEAD_BYTES
  )
  return { certificate: { ...certificate, body: NO_BYTES, votes }, bytes }
}
const NO_BYTES = new Uint8Array()
/** An upper bound on the size of a vote, excluding its body. */
const VOTE_OVERHEAD_BYTES = 256

/**
 * Computes the initial slots of a new view (the set O in the paper), with the same result at every
 * replica. Each slot above the highest stable checkpoint receives the batch that was prepared in
 * the highest view, or the null request. Returns `undefined` if the `ViewChange` messages do not
 * prove that a quorum has left the earlier views.
 */
export const computeNewView = (
  system: QuorumSystem,
  { view, viewChanges }: Proof.Verified<NewViewMessage>
) => {
  if (viewChanges === undefined) return undefined
  const agreed = Proof.agreed(Pbft, "viewChange", viewChanges, system, system.quorum, () => true)
  if (agreed?.round !== view) return undefined
  const changes = agreed.votes.map(({ message }) => message)
  if (!changes.every((change) => change.view === view && isValidViewChange(system, change)))
    return undefined
  const stable = changes.reduce<Proof.Verified<Proof.Certificate> | undefined>(
    (highest, change) =>
      (change.stable?.round ?? 0) > (highest?.round ?? 0) ? change.stable : highest,
    undefined
  )
  const stableSlot = stable?.round ?? 0
  const highest = new Map<number, Proof.Verified<Proof.Certificate>>()
  for (const certificate of changes.flatMap(({ prepared }) => prepared)) {
    const slot = certificate.index
    if (slot > stableSlot && certificate.round >= (highest.get(slot)?.round ?? 0))
      highest.set(slot, certificate)
  }
  const last = Math.max(stableSlot, ...highest.keys())
  const digests = Array.from({ length: last - stableSlot }, (_, i) => {
    const certificate = highest.get(stableSlot + 1 + i)
    return certificate === undefined ? NULL_DIGEST : fromBinary(VoteSchema, certificate.body).digest
  })
  return { view: { view, stableSlot, digests }, stable }
}
