/**
 * Checkpoints: nodes agree on the digest of their state, and forget what came before it.
 * @source Castro and Liskov, OSDI 1999, section 4.3
 */
import * as Stream from "effect/Stream"
import { Batches, Failed, Proof, type Service, type System } from "quorate"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
import type { On, When } from "./state.ts"

/** The most slots between the water marks. */
export const WINDOW = 128

/**
 * The distance between the water marks. A new view shows what a quorum has prepared between them,
 * each slot with the votes of a quorum. With 128 slots, the signatures of eleven nodes would not
 * fit one message, and no view would begin.
 */
export const windowOf = ({ size }: System): number =>
  size <= 10 ? WINDOW : size <= 16 ? 48 : size <= 22 ? 24 : 14

/** The slots between the water marks (4.3). In a large group the lane has room for more. */
export const marksOf = ({ lanes, system }: Pick<Parameters<When>[0], "lanes" | "system">) => {
  const { firstUnfinished, last } = lanes.slots
  return { firstUnfinished, last: Math.min(last, firstUnfinished + windowOf(system) - 1) }
}

/**
 * Returns the highest slot that the node may record as prepared. A view change can include only the
 * slots within one window of a stable checkpoint. That is the high water mark, except at the start
 * of an epoch, whose first state is not stable until a quorum has sent its checkpoint.
 */
export const lastProvable = (context: Pick<Parameters<When>[0], "state" | "lanes" | "system">) =>
  Math.min(marksOf(context).last, (context.state.stable?.round ?? 0) + windowOf(context.system))

export const snapshotTaken: When<Service.FetchedState> = ({ index, digest, length, forward }) =>
  forward.checkpoint({ slot: index, digest, length })

/** The node has another node's state. It vouches for it as for its own, and gives it to others. */
export const installed: When = Batches.vouch

/** A quorum has the state after a slot, so nobody needs the slots up to it. */
export const settle = (
  stable: Proof.Certificate,
  { store, finishBelow }: Pick<Parameters<When>[0], "store" | "finishBelow">
) => [store.stable(stable), finishBelow("slots", stable.round + 1)]

export const checkpoint: On<"checkpoint"> = {
  lane: "checkpoints",
  index: () => 1,
  round: (m) => m.slot,
  each: ({ votes, round: slot, state, self, system, lanes: { slots }, ...say }) => {
    const diverged = Batches.divergence(self, system, votes.all)
    if (diverged !== undefined) return say.halt(diverged)
    if (!votes.agreed(system.oneCorrect) || slot <= (state.stable?.round ?? 0)) return []
    if (slot > slots.applied) return say.set.offered(stateIn(votes.certificate))
    if (!votes.agreed(system.quorum)) return []
    return settle(votes.certificate, say)
  }
}

/** The state that a checkpoint names, and the nodes that have it. */
export const stateIn = (certificate: Proof.Certificate) => {
  const { slot: index, digest, length } = Proof.read(Pbft, "checkpoint", certificate)!.message
  return { index, digest, length, from: certificate.votes.map(({ author }) => author) }
}

// ---------------------------------------------------------------- backups: see backup.ts

export const offered: On<"offered"> = ({ offered, reply }) => {
  const state = offered()
  return state === undefined
    ? reply({})
    : reply({ slot: state.index, digest: state.digest, length: state.length })
}

/** Bytes of an item. */
const PART_BYTES = 131_072

/**
 * A state has what the application shows to some clients only, and the last answers of all. So
 * only operators get it, where there are any, and nobody without a key.
 */
export const download: On<"download"> = ({ message: { slot }, call, offered }) => {
  if (!(call.operator ?? call.clientKey.length > 0)) {
    const detail = 'only "operators" in the group file may back up the state'
    return Stream.fail(new Failed({ code: "invalid", detail }))
  }
  const state = offered()
  if (state?.index !== slot) {
    const detail = `this node offers the state after slot ${state?.index ?? 0}`
    return Stream.fail(new Failed({ code: "unavailable", detail }))
  }
  // The stream keeps these bytes, while the node goes on to other states.
  const { bytes } = state
  return Stream.range(0, Math.ceil(bytes.length / PART_BYTES) - 1).pipe(
    Stream.map((part) => ({ content: bytes.subarray(part * PART_BYTES, (part + 1) * PART_BYTES) }))
  )
}
