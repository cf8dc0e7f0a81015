/**
 * Single-decree Paxos.
 * @source Lamport, Paxos made simple, 2001, section 2
 */
import { Ballot } from "quorate"
import { Decree, type Proposal } from "./gen/decree/v1/decree_quorate.ts"

interface State {
  promised: number
  accepted: Proposal | undefined
  chosen: Proposal | undefined
}
const lane = { lane: "decree", index: () => 1, round: (m: { ballot: number }) => m.ballot } as const

export const DecreeNode = Decree.protocol(
  {
    state: (): State => ({ promised: 0, accepted: undefined, chosen: undefined }),
    lanes: { decree: { rounds: "latest" } },
    timers: {
      // Each node has a different timeout, to avoid dueling proposers. The timeout grows with the
      // ballot, so that the promises eventually arrive in time on a slow network.
      propose: ({ state, self, system, calls, forward, setTimer }) =>
        state.chosen !== undefined || calls.count === 0
          ? []
          : [
              forward.prepare({ ballot: Ballot.next(state.promised, self, system) }),
              setTimer("propose", 200 + 100 * system.rank(self) + 20 * state.promised)
            ]
    }
  },
  {
    propose: ({ state, self, system, calls, reply, setTimer, wait }) =>
      state.chosen
        ? reply({ text: state.chosen.text })
        : calls.count > 0
          ? wait
          : setTimer("propose", 100 * system.rank(self)),
    prepare: {
      ...lane,
      each: ({ message: { ballot }, author, state, persist, forward, ignore }) =>
        ballot <= state.promised
          ? ignore("stale ballot")
          : [
              persist.promised(ballot),
              forward.promise({ ballot, accepted: state.accepted }, { to: author })
            ]
    },
    promise: {
      ...lane,
      // Promises need not match: any quorum completes phase 1.
      agreeOn: () => true,
      agreed: ({ votes, round: ballot, calls, forward, wait }) => {
        // Only the value with the highest ballot may have been chosen. A restart can trigger this
        // handler again, but Quorate sends at most one proposal per ballot.
        const accepted = votes.matching.flatMap(({ message }) => message.accepted ?? [])
        const [last] = accepted.sort((a, b) => b.ballot - a.ballot)
        const text = last?.text ?? calls.oldest?.message.text
        return text === undefined ? wait : forward.accept({ ballot, text })
      }
    },
    accept: {
      ...lane,
      each: ({ message, state, persist, forward, ignore }) =>
        message.ballot < state.promised
          ? ignore("stale ballot")
          : [persist.promised(message.ballot), persist.accepted(message), forward.accepted(message)]
    },
    accepted: {
      ...lane,
      agreed: ({ votes: { value: chosen }, calls, persist, reply }) => [
        persist.chosen(chosen),
        [...calls.after(0)].map(({ call }) => reply({ text: chosen.text }, { call }))
      ]
    }
  }
)
