/** Checkpoints: nodes that lag get the log of others, and old messages are deleted. */
import { Batches, type ReadOnly, type Service, type System } from "quorate"
import type { On, State, When } from "./state.ts"

/** Slots above the last stable checkpoint that are open at once. */
export const WINDOW = 32

/** One learner that can decide is enough: others may adopt its decisions. */
const isQuorum = (
  { graph }: ReadOnly<State>,
  { named }: System,
  { agreed }: { readonly agreed: (quorum: System["quorum"]) => boolean }
): boolean => graph.learners.some((learner) => agreed(named(learner)))

export const snapshotTaken: When<Service.FetchedState> = ({ index, digest, length, forward }) =>
  forward.checkpoint({ slot: index, digest, length })

/** The node has the state of others. It vouches for it as for its own, and gives it to others. */
export const installed: When = Batches.vouch

/** Once a quorum has the log up to a slot, nobody needs the messages of the slots before it. */
export const checkpoint: On<"checkpoint"> = {
  lane: "checkpoints",
  index: () => 1,
  round: (m) => m.slot,
  each: ({ votes, round: slot, state, self, system, lanes: { slots }, ...say }) => {
    const diverged = Batches.divergence(self, system, votes.all)
    if (diverged !== undefined) return say.halt(diverged)
    if (!votes.agreed(system.oneCorrect) || slot < slots.firstUnfinished) return []
    if (slot > slots.applied) {
      const from = votes.matching.map((vote) => vote.from)
      return say.store.offered({ state: votes.message, from })
    }
    if (!isQuorum(state, system, votes)) return []
    return [say.store.stable(slot), say.finishBelow("slots", slot + 1)]
  }
}
