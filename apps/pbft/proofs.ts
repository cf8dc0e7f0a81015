/**
 * Checks of the signed messages in a view change. A faulty node may have signed anything.
 * @source Castro and Liskov, OSDI 1999, section 4.4
 */
import { fromBinary } from "@bufbuild/protobuf"
import { Proof, type QuorumSystem } from "quorate"
import {
  type NewViewMessage,
  Pbft,
  type ViewChangeMessage,
  VoteSchema
} from "../../gen/pbft/v1/pbft_quorate.ts"
import { getWindow } from "./checkpoints.ts"
import { NULL_DIGEST } from "./state.ts"

/**
 * True if a quorum has signed what the node shows: its stable checkpoint, and at most one prepared
 * batch for each of the next slots. More of them would not fit a new view.
 */
export const isValidViewChange = (
  system: QuorumSystem,
  { view, stable, prepared }: ViewChangeMessage
): boolean => {
  if (stable !== undefined && verifyCertificate(system, "checkpoint", stable) === undefined)
    return false
  const stableSlot = stable?.round ?? 0
  const last = stableSlot + getWindow(system)
  const slots = prepared.map(({ index }) => index)
  return (
    slots.every((slot, i) => slot > (slots[i - 1] ?? stableSlot) && slot <= last) &&
    prepared.every((one) => (verifyCertificate(system, "prepare", one)?.round ?? view) < view)
  )
}

const verifyCertificate = (
  system: QuorumSystem,
  phase: "checkpoint" | "prepare",
  certificate: Proof.Certificate
) => Proof.agreed(Pbft, phase, certificate, system, system.quorum)

/**
 * The shortest votes of a certificate that are a quorum, and how many bytes they take. A vote of a
 * faulty node may have any length.
 */
export const trimCertificate = (certificate: Proof.Certificate, { quorum }: QuorumSystem) => {
  const votes = certificate.votes
    .map((vote) => ({ ...vote, body: vote.body ?? certificate.body }))
    .sort((a, b) => a.body.length - b.body.length)
    .slice(0, quorum.needed)
  const bytes = votes.reduce(
    (sum, { body }) => sum + body.length + VOTE_OVERHEAD_BYTES,
    VOTE_OVERHEAD_BYTES
  )
  return { certificate: { ...certificate, body: NO_BYTES, votes }, bytes }
}
const NO_BYTES = new Uint8Array()
/** More than a vote has beside its body. */
const VOTE_OVERHEAD_BYTES = 256

/**
 * Returns how a view begins, the same at every node. Each slot above the highest stable checkpoint
 * gets the batch that was prepared for it in the highest view, or none. `undefined`: the changes do
 * not prove that a quorum has left the earlier views.
 */
export const computeNewView = (system: QuorumSystem, { view, viewChanges }: NewViewMessage) => {
  if (viewChanges === undefined) return undefined
  const left = Proof.agreed(Pbft, "viewChange", viewChanges, system, system.quorum, () => true)
  if (left?.round !== view) return undefined
  const shown = left.votes.map(({ message }) => message)
  if (!shown.every((one) => one.view === view && isValidViewChange(system, one))) return undefined
  const stable = shown.reduce<Proof.Certificate | undefined>(
    (highest, one) => ((one.stable?.round ?? 0) > (highest?.round ?? 0) ? one.stable : highest),
    undefined
  )
  const stableSlot = stable?.round ?? 0
  const highest = new Map<number, Proof.Certificate>()
  for (const one of shown.flatMap(({ prepared }) => prepared)) {
    const slot = one.index
    if (slot > stableSlot && one.round >= (highest.get(slot)?.round ?? 0)) highest.set(slot, one)
  }
  const last = Math.max(stableSlot, ...highest.keys())
  const digests = Array.from({ length: last - stableSlot }, (_, i) => {
    const one = highest.get(stableSlot + 1 + i)
    return one === undefined ? NULL_DIGEST : fromBinary(VoteSchema, one.body).digest
  })
  return { view: { view, stableSlot, digests }, stable }
}
