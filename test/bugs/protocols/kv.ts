/** The key-value store, whose reads use the parts of Paxos that a replicated counter does not. */
import { ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { isLinearizableStore, storeClients } from "../../sim/storeClients.ts"
import { defineSuite } from "../bug.ts"
import { failOver } from "../counterexamples/paxos.ts"

const LEASE = "apps/paxos/lease.ts"
const STATE = "apps/paxos/state.ts"

export const suite = defineSuite(
  {
    protocol: ReplicatedStore,
    options: { nodes: 3, windows: { slots: 4 }, clients: storeClients },
    property: isLinearizableStore
  },
  {
    "kv-local-read": {
      summary: "A node serves every read from its local state",
      source: "Chandra et al., 2007, section 5.2",
      edits: {
        [LEASE]: [
          ["query.leased && !hasLease(state, slots.applied, clock.uptimeMs)", "false"],
          ["query.stale ? slots.applied : getLastAccepted(state, slots)", "slots.applied"]
        ]
      },
      violation: /not linearizable/
    },
    "kv-restart-forgets-lease": {
      summary: "A restarted node does not wait for the lease that it may have granted to expire",
      source: "Gray and Cheriton, 1989, section 2",
      edits: { [STATE]: [["followedMs: 0,", "followedMs: Number.NEGATIVE_INFINITY,"]] },
      violation: /not linearizable|stale read/,
      isRare: true,
      counterexample: failOver
    }
  }
)
