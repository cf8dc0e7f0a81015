/**
 * Decentralized three-phase commit. A node is prepared once every node has voted yes, and it
 * commits once every node is prepared.
 * @source Bernstein, Hadzilacos and Goodman, Concurrency control and recovery in database systems,
 * 1987, section 7.5
 */
import { Commitment } from "./gen/mistakes/v1/mistakes_quorate.ts"
import { decision, transaction } from "./transaction.ts"

export const ThreePhaseCommit = Commitment.protocol(
  {
    state: () => ({ committed: false }),
    lanes: { transaction: { window: 1, rounds: 2 } },
    onStart: ({ setTimer }) => setTimer("timeout", 1000),
    timers: {
      // Fires one second after the node starts.
      timeout: () => []
    }
  },
  {
    transact: ({ forward }) => forward.vote({}),
    vote: {
      ...transaction,
      agreed: {
        all: ({ persist, forward }) => [persist.committed(true), forward.prepared({})]
      }
    },
    prepared: {
      ...transaction,
      agreed: { all: ({ self, forward }) => forward.decide({ committed: true }, { to: self }) }
    },
    decide: {
      ...decision,
      each: ({ message, calls, reply }) =>
        [...calls.after(0)].map(({ call }) => reply(message, { call }))
    }
  }
)
