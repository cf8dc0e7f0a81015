/** Single-decree Paxos, with options that limit its messages to keep the state space small. */
import { Ballot, type NodeId } from "quorate"
import { Paxos } from "../../../examples/mistakes/gen/mistakes/v1/mistakes_quorate.ts"
import { decision, newest, stateful, VOTER } from "../../../examples/mistakes/singleValue.ts"

export interface PaxosVariant {
  /** The candidates that send `prepare` to every node. The others send it to the voter. */
  readonly askAll: ReadonlyArray<NodeId>
  /** Whether a leader proposes only to the first two nodes that promise. Default: false */
  readonly isThrifty?: boolean
}

export const classicPaxos = ({ askAll, isThrifty = false }: PaxosVariant) =>
  Paxos.protocol(
    {
      ...stateful,
      onStart: ({ self, system, setTimer }) => setTimer("propose", 100 + 100 * system.rank(self)),
      timers: {
        propose: ({ state, self, system, calls, forward, setTimer }) => {
          const last = Math.max(state.round, state.proposal?.round ?? 0)
          const round = Ballot.next(last, self, system)
          const to = askAll.includes(self) ? system.members : [self, VOTER]
          return [
            calls.count === 0 ? [] : forward.prepare({ round }, { to }),
            setTimer("propose", 200 + 100 * system.rank(self) + 20 * last)
          ]
        }
      }
    },
    {
      // The call stays pending until a leader proposes its text.
      propose: ({ wait }) => wait,
      prepare: {
        ...decision,
        each: ({ message: { round }, author, state, persist, forward, ignore }) =>
          round <= state.round
            ? ignore("an old round")
            : [
                persist.round(round),
                forward.promise({ round, proposal: state.proposal }, { to: author })
              ]
      },
      promise: {
        ...decision,
        agreeOn: () => true,
        agreed: ({ votes, round, calls, forward, wait }) => {
          const accepted = votes.matching.flatMap(({ message }) => message.proposal ?? [])
          const text = newest(accepted)?.text ?? calls.oldest?.message.text
          const to = votes.matching.map(({ from }) => from)
          return text === undefined
            ? wait
            : forward.accept({ round, text }, isThrifty ? { to } : {})
        }
      },
      accept: {
        ...decision,
        each: ({ message, author, state, persist, forward, ignore }) =>
          message.round < state.round
            ? ignore("an old round")
            : [
                persist.round(message.round),
                persist.proposal(message),
                forward.accepted(message, { to: author })
              ]
      },
      accepted: {
        ...decision,
        agreed: ({ votes, calls, reply }) =>
          [...calls.after(0)].map(({ call }) => reply({ text: votes.value.text }, { call }))
      }
    }
  )
