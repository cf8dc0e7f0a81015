/**
 * A variant of the key-value store's Paxos protocol with leader-based voting. It shares all other
 * code, so a benchmark isolates the effect of the voting pattern.
 */
import { Ballot } from "quorate"
import { Commands } from "quorate/consensus"
import { store } from "../../apps/paxos/kv/store.ts"
import { slots } from "../../apps/paxos/paxos.ts"
import { makePaxosParts, Paxos } from "../../apps/paxos/protocol.ts"
import type { On } from "../../apps/paxos/state.ts"

const { declarations, handlers } = makePaxosParts(store)

/** Handles Paxos phase 2a, and sends the acceptor's vote only to the leader, not to all nodes. */
const accept: On<"accept"> = {
  ...slots,
  sendBeforeSync: true,
  each: ({ message: { ballot, slot }, message, state, system, persist, forward, ignore }) =>
    ballot < state.promised
      ? ignore("stale ballot")
      : [
          persist.accepted(message),
          forward.learn({ ballot, slot }, { to: Ballot.getLeader(ballot, system) })
        ]
}

/** Applies a chosen batch on the leader, and broadcasts it to the followers. */
const learn: On<"learn"> = {
  ...slots,
  agreed: {
    accept: ({ index: slot, round: ballot, state, apply, forward, wait }) => {
      const proposal = state.accepted.get(slot)
      if (proposal?.ballot !== ballot) return wait
      return [
        apply(Commands.decodeBatch(proposal.batch)),
        forward.chosen(proposal, { to: "others" })
      ]
    }
  }
}

/** Unlike the store's own handler, counts a decision as a sign that the leader is alive. */
const chosen: On<"chosen"> = {
  ...slots,
  each: ({ message, persist, apply }) => [
    persist.accepted(message),
    apply(Commands.decodeBatch(message.batch))
  ]
}

/** The leader collects the votes and announces the result, as in a Gorums program. */
export const LeaderBasedStore = Paxos.protocol(declarations, { ...handlers, accept, learn, chosen })
