/**
 * Checkpoints, which let nodes discard old messages and let lagging nodes fetch a snapshot.
 *
 * Nodes periodically broadcast the digest of their state. A checkpoint is stable once a quorum has
 * sent the same digest. A node that has not reached a checkpoint treats it as a snapshot offer as
 * soon as a correct node must be among the senders.
 */

import type { Service } from "quorate"
import { Batches, Replication } from "quorate/consensus"
import { recordProgress } from "./progress.ts"
import type { Context, On, Volatile, When } from "./state.ts"

/** The maximum number of open slots above the last stable checkpoint. */
export const WINDOW = 32

/** The time that a node has to close in on a checkpoint, in addition to that of a transfer. */
const CATCH_UP_MS = 150

export const onSnapshotTaken: When<Service.SnapshotMetadata> = (context) => {
  const { index: slot, digest, length, state, forward } = context
  // A lagging node reaches a checkpoint only after its peers have replaced their votes for it.
  const stable = Math.min(slot, state.stableAhead)
  return [forward.checkpoint({ slot, digest, length }), discard(context, stable)]
}

/** Announces a fetched snapshot as this node's own checkpoint, and lets peers download it. */
export const onSnapshotInstalled: When = (context) => {
  const installed = context.snapshot()
  const { index, digest, length } = installed
  return [context.offer(installed), onSnapshotTaken({ ...context, index, digest, length })]
}

type Discarding = Pick<Context, "lanes" | "persist" | "setLowWatermark">

const discard = ({ lanes, persist, setLowWatermark }: Discarding, slot: number) =>
  slot < lanes.slots.lowWatermark ? [] : [persist.stable(slot), setLowWatermark("slots", slot + 1)]

/** Once a quorum agrees on a checkpoint, it is stable and the messages up to it are discarded. */
export const checkpoint: On<"checkpoint"> = {
  lane: "checkpoints",
  index: () => 1,
  round: (m) => m.slot,
  each: (context) => {
    const { votes, round: slot, self, system, state, lanes, halt, update } = context
    const diverged = Replication.checkDivergence(self, system, votes.all)
    if (diverged !== undefined) return halt(diverged)
    const progress = recordProgress(context, votes.author, slot)
    if (!votes.agreed(system.oneCorrect) || slot < lanes.slots.lowWatermark) return progress
    if (slot > lanes.slots.applied) {
      const { digest, length } = votes.message
      const from = votes.matching.map((vote) => vote.from)
      const isStable = slot > state.stableAhead && votes.agreed(system.quorum)
      const offer = recordOffer(context, { index: slot, digest, length, from })
      return [...progress, ...offer, isStable ? update.stableAhead(slot) : []]
    }
    return votes.agreed(system.quorum) ? [...progress, ...discard(context, slot)] : progress
  }
}

const recordOffer = (
  { state, lanes, update, setTimer }: Pick<Context, "state" | "lanes" | "update" | "setTimer">,
  offer: NonNullable<Volatile["offered"]>
) => {
  // Only the first offer starts the timer. If each offer restarted it, a steady stream of
  // checkpoints would keep the timer from ever firing.
  if (state.offered === undefined) {
    const lag = Batches.assessLag(lanes.slots, offer)
    return [update.offered(offer), setTimer("catchUp", CATCH_UP_MS + lag.waitMs, lag)]
  }
  return offer.index < state.offered.index ? [] : [update.offered(offer)]
}

/**
 * Fetches the offered checkpoint, unless the node is about to reach it from the messages that it is
 * still receiving. This timer is independent of the ballot timeout.
 */
export const catchUp = (
  { state, lanes, update, fetch, setTimer }: Context,
  before: ReturnType<typeof Batches.assessLag>
) => {
  const { offered } = state
  const { applied } = lanes.slots
  if (offered === undefined || offered.index <= applied) return update.offered(undefined)
  const lag = Batches.assessLag(lanes.slots, offered, before)
  const rearm = setTimer("catchUp", CATCH_UP_MS + lag.waitMs, lag)
  return lag.isClosingIn ? rearm : [fetch(offered), rearm]
}
