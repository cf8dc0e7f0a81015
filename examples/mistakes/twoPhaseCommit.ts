/**
 * Two-phase commit. The coordinator commits if every node votes yes, and aborts on a timeout.
 * @source Bernstein, Hadzilacos and Goodman, Concurrency control and recovery in database systems,
 * 1987, section 7.4
 */
import { Commitment } from "./gen/mistakes/v1/mistakes_quorate.ts"
import { decision, transaction } from "./transaction.ts"

const COORDINATOR = 1

export const TwoPhaseCommit = Commitment.protocol(
  {
    state: (): { committed: boolean | undefined } => ({ committed: undefined }),
    lanes: { transaction: { window: 1, rounds: 2 } },
    onStart: ({ self, setTimer }) => (self === COORDINATOR ? setTimer("timeout", 1000) : []),
    timers: {
      timeout: ({ state, persist, forward }) =>
        state.committed === undefined
          ? [persist.committed(false), forward.decide({ committed: false })]
          : []
    }
  },
  {
    transact: ({ forward }) => forward.vote({}, { to: COORDINATOR }),
    vote: {
      ...transaction,
      each: ({ votes, state, system, persist, forward }) =>
        votes.agreed(system.all) && state.committed === undefined
          ? [persist.committed(true), forward.decide({ committed: true })]
          : []
    },
    // Unused: this phase belongs to three-phase commit, which shares the service definition.
    prepared: { ...transaction, each: () => [] },
    decide: {
      ...decision,
      each: ({ message, calls, reply }) =>
        [...calls.after(0)].map(({ call }) => reply(message, { call }))
    }
  }
)
