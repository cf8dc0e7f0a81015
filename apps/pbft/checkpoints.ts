/**
 * Checkpoints and garbage collection. Replicas periodically broadcast the digest of their state. A
 * checkpoint with a quorum of matching digests is stable: it advances the low water mark, and the
 * log up to it is discarded. A replica that is behind fetches a checkpoint's snapshot once f + 1
 * replicas have vouched for its digest.
 *
 * A replica keeps only its latest snapshot, whereas the paper also keeps the stable one. Two rules
 * ensure that a lagging replica can still verify some snapshot that a correct replica holds:
 * - A replica takes a checkpoint only once the previous one is stable at a correct replica. The
 *   f + 1 correct replicas that have reached the highest stable checkpoint are therefore all at the
 *   next checkpoint, or one of them still holds the stable one.
 * - Each replica relays the proof of its stable checkpoint.
 *
 * @source Castro and Liskov, OSDI 1999, section 4.3
 */
import { Proof, type QuorumSystem, type Service } from "quorate"
import { Replication } from "quorate/consensus"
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

export const onSnapshotTaken: When<Service.SnapshotMetadata> = (context) => {
  const { index: slot, digest, length, forward } = context
  return [forward.checkpoint({ slot, digest, length }), acceptReached(context)]
}

/** Announces a fetched snapshot as this replica's own checkpoint, and lets peers download it. */
export const onSnapshotInstalled: When = (context) => {
  const { state, snapshot, offer, persist } = context
  const installed = snapshot()
  const { index, digest, length } = installed
  const hasSkipped = state.counted.bytes > 0 && state.counted.slot <= index
  return [
    offer(installed),
    hasSkipped ? persist.counted({ slot: index, bytes: 0 }) : [],
    onSnapshotTaken({ ...context, index, digest, length })
  ]
}

type Context<Part extends keyof Parameters<When>[0]> = Pick<Parameters<When>[0], Part>
type CheckpointContext = Context<"state" | "lanes" | "persist" | "update" | "setLowWatermark"> & {
  readonly forward: Pick<Context<"forward">["forward"], "stable">
}

/**
 * The size of the batches after which a checkpoint is due, if their number has not caused one.
 * Every replica counts the batches itself, so a Byzantine primary cannot postpone a checkpoint.
 */
const CHECKPOINT_BYTES = 8_388_608
/** Smaller batches do not count, so that their decisions need no sync of their own. */
const COUNTED_BYTES_MIN = 32_768

/** The last slot up to which every batch has committed and has been counted. */
export const getLastCommitted = ({ state, lanes }: Context<"state" | "lanes">): number =>
  Math.max(lanes.slots.applied, state.lastCommitted, state.counted.slot)

/**
 * Counts the batch that follows {@link getLastCommitted}.
 * @param isDue whether a checkpoint follows the slot, whatever the size of the batches
 * @returns whether a checkpoint follows the slot, and the directives that record the count
 */
export const countBatch = (
  { state, persist, update }: Context<"state" | "persist" | "update">,
  { slot, bytes: batchBytes }: { readonly slot: number; readonly bytes: number },
  isDue: boolean
) => {
  const total = state.counted.bytes + (batchBytes < COUNTED_BYTES_MIN ? 0 : batchBytes)
  const snapshot = isDue || total >= CHECKPOINT_BYTES
  const bytes = snapshot ? 0 : total
  const counted = bytes === state.counted.bytes ? [] : persist.counted({ slot, bytes })
  const committed = update.committedBytes(state.committedBytes + batchBytes)
  return { snapshot, counting: [update.lastCommitted(slot), committed, counted] }
}

/** Returns true if the replica may take a checkpoint after this slot, which replaces its last. */
export const mayTakeCheckpoint = (
  { state, lanes: { slots }, offeredSnapshot }: Context<"state" | "lanes" | "offeredSnapshot">,
  slot: number
): boolean => {
  // An earlier slot's checkpoint may not have been taken yet.
  if (slot > slots.applied + 1) return false
  const last = offeredSnapshot()?.index ?? 0
  return last <= (state.stable?.round ?? 0) || last < (state.offered?.index ?? 0)
}

/** Records a snapshot to fetch. Peers may have discarded any snapshot but the newest. */
const recordOffer = (
  certificate: Proof.Verified<Proof.Certificate>,
  { state, update }: Context<"state" | "update">
) => {
  const { slot: index, digest, length } = Proof.read(Pbft, "checkpoint", certificate)!.message
  const from = certificate.votes.map(({ author }) => author)
  return index < (state.offered?.index ?? 0)
    ? []
    : [update.offered({ index, digest, length, from })]
}

/** The number of stable checkpoints that a lagging replica remembers. */
const UPCOMING_MAX = 128

/**
 * Advances the low water mark past a stable checkpoint. A replica that is behind keeps the proof,
 * because its peers will have replaced it by the time that the replica has fetched the snapshot.
 */
export const acceptStable = (
  stable: Proof.Verified<Proof.Certificate>,
  context: CheckpointContext
) => {
  const { state, lanes, persist, update, forward, setLowWatermark } = context
  if (stable.round <= (state.stable?.round ?? 0)) return []
  if (stable.round > lanes.slots.applied) {
    const others = state.upcoming.filter(({ round }) => round !== stable.round)
    const upcoming = [...others, stable].sort((a, b) => a.round - b.round).slice(-UPCOMING_MAX)
    return [update.upcoming(upcoming), ...recordOffer(stable, context)]
  }
  return [
    persist.stable(stable),
    setLowWatermark("slots", stable.round + 1),
    forward.stable({ votes: stable }, { to: "others" })
  ]
}

/** Accepts the latest remembered checkpoint that the replica has now reached. */
const acceptReached = (context: CheckpointContext) => {
  const { state, lanes, update } = context
  const reached = state.upcoming.findLastIndex(({ round }) => round <= lanes.slots.applied)
  if (reached < 0) return []
  const rest = state.upcoming.slice(reached + 1)
  return [update.upcoming(rest), ...acceptStable(state.upcoming[reached]!, context)]
}

const checkpoints = { lane: "checkpoints", index: () => 1 } as const

export const checkpoint: On<"checkpoint"> = {
  ...checkpoints,
  round: (m) => m.slot,
  each: ({ votes, round: slot, self, system, halt, ...context }) => {
    const diverged = Replication.checkDivergence(self, system, votes.all)
    if (diverged !== undefined) return halt(diverged)
    if (votes.agreed(system.quorum)) return acceptStable(votes.certificate, context)
    const isOffered = slot > context.lanes.slots.applied && votes.agreed(system.oneCorrect)
    return isOffered ? recordOffer(votes.certificate, context) : []
  }
}

export const stable: On<"stable"> = {
  ...checkpoints,
  round: (m) => m.votes?.round ?? 0,
  isValid: ({ message: { votes }, system }) =>
    votes !== undefined &&
    Proof.agreed(Pbft, "checkpoint", votes, system, system.quorum) !== undefined,
  each: ({ message, ...context }) => acceptStable(message.votes!, context)
}
