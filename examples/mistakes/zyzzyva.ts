/**
 * The view change of Zyzzyva. Of four nodes the fourth lies. It votes for everything, and confirms
 * whatever a new primary has heard from one other node. So it is left out here, and each quorum has
 * one node fewer.
 * @source Abraham et al., Revisiting fast practical Byzantine fault tolerance, 2017
 */
import { Ballot } from "quorate"
import { Zyzzyva } from "./gen/mistakes/v1/mistakes_quorate.ts"
import { decision, newest, stateful } from "./singleValue.ts"

export const ZyzzyvaNode = Zyzzyva.protocol(
  {
    ...stateful,
    onStart: ({ setTimer }) => setTimer("silence", 1000),
    timers: {
      silence: ({ state, system, persist, forward, setTimer }) => {
        const round = state.round + 1
        const { proposal, certificate } = state
        return [
          persist.round(round),
          forward.viewChange(
            { round, proposal, certificate },
            { to: Ballot.getLeader(round, system) }
          ),
          setTimer("silence", 1000)
        ]
      }
    }
  },
  {
    // The client is the primary of the first view, and lies.
    propose: ({ message: { text }, state, system, persist, forward, wait }) => {
      const proposal = { round: 0, text }
      const to = Ballot.getLeader(0, system)
      return state.round > 0
        ? wait
        : [persist.proposal(proposal), forward.accepted(proposal, { to })]
    },
    accepted: {
      ...decision,
      each: ({ votes, system, calls, persist, reply }) =>
        votes.agreed(system.all)
          ? [...calls.after(0)].map(({ call }) => reply({ text: votes.value.text }, { call }))
          : votes.agreed(system.quorum)
            ? persist.certificate(votes.value)
            : []
    },
    viewChange: {
      ...decision,
      agreeOn: () => true,
      agreed: ({ votes, round, forward, wait }) => {
        const reports = votes.matching.map(({ message }) => message)
        const certified = reports.flatMap(({ certificate }) => certificate ?? [])
        const accepted = reports.flatMap(({ proposal }) => proposal ?? [])
        const last = newest([...certified, ...accepted])
        return last === undefined ? wait : forward.newView({ round, text: last.text })
      }
    },
    newView: {
      ...decision,
      each: ({ message, author, state, persist, forward, ignore }) =>
        message.round < state.round
          ? ignore("an old view")
          : [
              persist.round(message.round),
              persist.proposal(message),
              forward.accepted(message, { to: author })
            ]
    }
  }
)
