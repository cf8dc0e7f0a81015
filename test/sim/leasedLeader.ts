/**
 * Multi-Paxos with a shortcut for model checking its leader lease. Node 1 starts as the leader,
 * which skips the first election, and node 2 starts an election when its timer fires. Everything
 * else is the production protocol.
 */
import { Effect } from "effect"
import { Quorum } from "quorate"
import { type ModelChecker, operation, type Verdict } from "quorate/testing"
import { onStart, prepareAbove } from "../../apps/paxos/election.ts"
import { REVISION_QUERY } from "../../apps/paxos/kv/client.ts"
import { encodeCommand } from "../../apps/paxos/kv/replicatedStore.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { makePaxosParts, Paxos } from "../../apps/paxos/protocol.ts"
import { initialState } from "../../apps/paxos/state.ts"

/** Node 1's first ballot. */
const BALLOT = 3

const { declarations, handlers } = makePaxosParts(store)

export const LeasedLeader = Paxos.protocol(
  {
    ...declarations,
    state: () => ({ ...initialState(), promised: BALLOT }),
    onStart: (context) => {
      const { self, clock, update, forward } = context
      if (self !== 1) return self === 2 ? onStart(context) : []
      return [
        update.leading(BALLOT),
        update.next(2),
        update.sent([{ slot: 1, uptimeMs: clock.uptimeMs }]),
        forward.accept({ ballot: BALLOT, slot: 1 })
      ]
    },
    timers: {
      ...declarations.timers,
      tick: (context) => prepareAbove(context.state.promised, context)
    }
  },
  handlers
)

/** If node 2 reports that it is the leader, the client attempts a leased read on node 1. */
const client = Effect.gen(function* () {
  const paxos = yield* Paxos
  const status = paxos.status({}, { policy: Quorum.first(), to: [2] })
  const leader = yield* operation(
    "status",
    null,
    Effect.map(status, ({ leader }) => leader)
  )
  if (leader !== 2) return
  const query = { ...encodeCommand(REVISION_QUERY, "query"), stale: true, leased: true }
  yield* operation("read", null, paxos.read(query, { policy: Quorum.first(), to: [1] }))
})

/**
 * The model checker advances each clock in steps of 125 ms. The leader relies on its lease for
 * 250 ms, which is two steps. Followers honor the lease for 400 ms, so they release it at their
 * fourth step. The difference of two steps is exactly the most by which two clocks can disagree
 * about an interval in the model checker.
 */
export const LEASE_GROUP = {
  nodes: 3,
  clients: [client],
  timers: [0, 1, 0],
  clock: { stepMs: 125, steps: 4 }
}

export const checkLeaseExclusive = ({
  operations
}: Pick<ModelChecker.GroupState<any>, "operations">): Verdict =>
  operations.some(({ name, outcome }) => name === "read" && outcome.kind === "ok")
    ? {
        holds: false,
        reason: "lease violation: node 1 served a local read while node 2 was the leader"
      }
    : { holds: true }
