/**
 * Checkpoints and garbage collection. Replicas periodically broadcast the digest of their state. A
 * checkpoint with a quorum of matching digests is stable: it advances the low water mark, and the
 * log up to it is discarded. The engine sends these messages, and transfers the state to a replica
 * that is behind. This module chooses the checkpoints and keeps their proofs.
 *
 * @source Castro and Liskov, OSDI 1999, section 4.3
 */
import type { QuorumSystem, Service } from "quorate"
import type { When } from "./state.ts"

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

/** Discards the log through a stable checkpoint, and keeps its proof for a view change. */
export const onCheckpoint: When<Service.CheckpointEvent> = (context) => {
  const { index, certificate, state, persist } = context
  const hasSkipped = state.counted.bytes > 0 && state.counted.slot <= index
  const counted = hasSkipped ? persist.counted({ slot: index, bytes: 0 }) : []
  return [persist.stable(certificate), persist.discarded(index), counted]
}

type Context<Part extends keyof Parameters<When>[0]> = Pick<Parameters<When>[0], Part>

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
  const checkpoint = isDue || total >= CHECKPOINT_BYTES
  const bytes = checkpoint ? 0 : total
  const counted = bytes === state.counted.bytes ? [] : persist.counted({ slot, bytes })
  const committed = update.committedBytes(state.committedBytes + batchBytes)
  return { checkpoint, counting: [update.lastCommitted(slot), committed, counted] }
}
