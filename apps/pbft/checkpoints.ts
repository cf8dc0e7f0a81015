/**
 * Checkpoints and garbage collection. Replicas periodically broadcast the digest of their state. A
 * checkpoint with a quorum of matching digests is stable: it advances the low water mark, and the
 * log up to it is discarded. A replica that is behind fetches a checkpoint's snapshot once f + 1
 * replicas have vouched for its digest.
 *
 * @source Castro and Liskov, OSDI 1999, section 4.3
 */
import * as Stream from "effect/Stream"
import { HandlerError, Proof, type QuorumSystem, type Service } from "quorate"
import { Batches, checkDivergence, toDownloadParts } from "#internal/runtime"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
import type { On, When } from "./state.ts"

/** The maximum number of slots between the low and high water marks. */
export const WINDOW = 128

/**
 * Returns the distance between the water marks, which shrinks as the group grows. A `NewView`
 * contains a quorum of `ViewChange` messages, each with a prepared certificate for every slot in
 * the window. With 128 slots and 11 replicas, the signatures would exceed the message size limit
 * and no view change could complete. With weights, a quorum may need almost every replica, so the
 * group gets the window of an unweighted group whose quorums are that large.
 */
export const getWindow = (system: QuorumSystem): number => {
  const size = system.isWeighted ? Math.floor((3 * system.size - 1) / 2) : system.size
  return size <= 10 ? WINDOW : size <= 16 ? 48 : size <= 22 ? 24 : 14
}

/**
 * Returns the low and high water marks (section 4.3). The engine always allows {@link WINDOW}
 * slots, so in a large group the high water mark is lowered to match {@link getWindow}.
 */
export const getWatermarks = ({ lanes, system }: Pick<Parameters<When>[0], "lanes" | "system">) => {
  const { lowWatermark } = lanes.slots
  const window = Math.min(lanes.slots.window, getWindow(system))
  return { lowWatermark, last: lowWatermark + window - 1, window }
}

/**
 * Returns the highest slot that the replica may record as prepared. A `ViewChange` message may
 * contain certificates only for the slots within one window of its stable checkpoint, so the
 * replica could not report a later slot.
 *
 * The result normally equals the high water mark. It is lower just after a membership change, when
 * the low water mark starts after the inherited state, but that state is not yet a stable
 * checkpoint.
 */
export const getLastProvableSlot = (
  context: Pick<Parameters<When>[0], "state" | "lanes" | "system">
) =>
  Math.min(
    getWatermarks(context).last,
    (context.state.stable?.round ?? 0) + getWindow(context.system)
  )

export const onSnapshotTaken: When<Service.SnapshotMetadata> = ({
  index,
  digest,
  length,
  forward
}) => forward.checkpoint({ slot: index, digest, length })

/** Announces a fetched snapshot as this replica's own checkpoint, and lets peers download it. */
export const onSnapshotInstalled: When = Batches.announceCheckpoint

/** Records a stable checkpoint and advances the low water mark past it. */
export const markStable = (
  stable: Proof.Verified<Proof.Certificate>,
  { persist, setLowWatermark }: Pick<Parameters<When>[0], "persist" | "setLowWatermark">
) => [persist.stable(stable), setLowWatermark("slots", stable.round + 1)]

export const checkpoint: On<"checkpoint"> = {
  lane: "checkpoints",
  index: () => 1,
  round: (m) => m.slot,
  each: ({ votes, round: slot, state, self, system, lanes: { slots }, ...directives }) => {
    const diverged = checkDivergence(self, system, votes.all)
    if (diverged !== undefined) return directives.halt(diverged)
    if (!votes.agreed(system.oneCorrect) || slot <= (state.stable?.round ?? 0)) return []
    if (slot > slots.applied) return directives.update.offered(toSnapshotOffer(votes.certificate))
    if (!votes.agreed(system.quorum)) return []
    return markStable(votes.certificate, directives)
  }
}

/** Returns the snapshot that a checkpoint certificate describes, and the replicas that hold it. */
export const toSnapshotOffer = (certificate: Proof.Verified<Proof.Certificate>) => {
  const { slot: index, digest, length } = Proof.read(Pbft, "checkpoint", certificate)!.message
  return { index, digest, length, from: certificate.votes.map(({ author }) => author) }
}

// ---------------------------------------------------------------- Backups (see backup.ts)

export const getSnapshot: On<"getSnapshot"> = ({ offeredSnapshot, reply }) => {
  const state = offeredSnapshot()
  return state === undefined
    ? reply({})
    : reply({ slot: state.index, digest: state.digest, length: state.length })
}

/**
 * Streams a snapshot. A snapshot contains data that the application may restrict to some clients,
 * as well as every client's cached replies. Only operators may download it or, if the group has no
 * operators, only authenticated clients.
 */
export const download: On<"download"> = ({ message: { slot }, call, offeredSnapshot }) => {
  if (!(call.isOperator ?? call.clientKey.length > 0)) {
    const detail = 'permission denied: only "operators" in the group file may back up the state'
    return Stream.fail(new HandlerError({ code: "invalid_argument", detail }))
  }
  const state = offeredSnapshot()
  if (state?.index !== slot) {
    const detail = `snapshot unavailable: requested slot ${slot}, have slot ${state?.index ?? 0}`
    return Stream.fail(new HandlerError({ code: "unavailable", detail }))
  }
  // The stream retains this snapshot even after the replica has replaced it.
  const parts = Stream.fromIterable(toDownloadParts(state), { chunkSize: 1 })
  return Stream.map(parts, (content) => ({ content }))
}
