/**
 * Three variants of the key-value store's Paxos protocol. They share all other code, so a benchmark
 * isolates the effect of the voting pattern or of batching.
 */
import { Ballot } from "quorate"
import { Replication } from "#internal/runtime"
import { ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { slots } from "../../apps/paxos/paxos.ts"
import { compactSlots } from "../../apps/paxos/proposing.ts"
import { makePaxosParts, Paxos } from "../../apps/paxos/protocol.ts"
import { isLeader, type On, type When } from "../../apps/paxos/state.ts"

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
        apply(Replication.decodeBatch(proposal.batch)),
        forward.chosen(proposal, { to: "others" })
      ]
    }
  }
}

/** Proposes each new call in its own slot, without batching. */
const onTurnEnd: When = (context) => {
  const { state, lanes, calls, clock, bodyBytesMax, update, forward } = context
  const steps = [compactSlots(context)].flat()
  if (!isLeader(state)) return steps
  let slot = state.next
  for (const call of calls.after(state.proposed.lastCall)) {
    if (slot > lanes.slots.last) break
    const room = { bytes: bodyBytesMax, countMax: 1 }
    const atMs = clock.nowMs
    const { batch, last: lastCall } = Replication.takeBatch([call], room, atMs)
    steps.push(
      forward.accept({ ballot: state.promised, slot: slot++, batch }),
      update.next(slot),
      update.proposed({ lastCall, atMs })
    )
  }
  return steps
}

export const PAXOS_VARIANTS = {
  /** The unmodified apps/paxos, which broadcasts votes and batches calls. */
  "all-to-all": ReplicatedStore,
  /** The leader collects the votes and announces the result, as in a Gorums program. */
  leader: Paxos.protocol(declarations, { ...handlers, accept, learn }),
  /** Each call gets its own all-to-all phase. */
  call: Paxos.protocol({ ...declarations, onTurnEnd }, handlers)
} as const
