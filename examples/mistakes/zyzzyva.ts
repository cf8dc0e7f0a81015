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
    booted: ({ arm }) => arm("silence", 1000),
    timers: {
      silence: ({ state, system, store, forward, arm }) => {
        const round = state.round + 1
        const { proposal, certificate } = state
        return [
          store.round(round),
          forward.viewChange(
            { round, proposal, certificate },
            { to: Ballot.leaderOf(round, system) }
          ),
          arm("silence", 1000)
        ]
      }
    }
  },
  {
    // The client is the primary of the first view, and lies.
    propose: ({ message: { text }, state, system, store, forward, wait }) => {
      const proposal = { round: 0, text }
      const to = Ballot.leaderOf(0, system)
      return state.round > 0 ? wait : [store.proposal(proposal), forward.accepted(proposal, { to })]
    },
    accepted: {
      ...decision,
      each: ({ votes, system, calls, store, reply }) =>
        votes.agreed(system.all)
          ? [...calls.after(0)].map(({ call }) => reply({ text: votes.value.text }, { call }))
          : votes.agreed(system.quorum)
            ? store.certificate(votes.value)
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
      each: ({ message, author, state, store, forward, ignore }) =>
        message.round < state.round
          ? ignore("an old view")
          : [
              store.round(message.round),
              store.proposal(message),
              forward.accepted(message, { to: author })
            ]
    }
  }
)
