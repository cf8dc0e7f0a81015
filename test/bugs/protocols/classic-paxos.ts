import { Paxos } from "../../../examples/mistakes/gen/mistakes/v1/mistakes_quorate.ts"
import { calls, checkAgreement, VOTER } from "../../../examples/mistakes/singleValue.ts"
import { classicPaxos } from "../../support/protocols/classicPaxos.ts"
import { defineSuite } from "../bug.ts"
import { checkFourRounds, checkThreeRounds } from "../counterexamples/classic-paxos.ts"

const PAXOS = "test/support/protocols/classicPaxos.ts"

export const suite = defineSuite(
  {
    // Node 1 prepares only a quorum, so node 3 can receive a proposal without its `prepare`.
    protocol: classicPaxos({ askAll: [VOTER, 3] }),
    options: {
      nodes: 3,
      leader: VOTER,
      clients: calls.propose.map((text) => Paxos.use((nodes) => nodes.propose(text)))
    },
    property: checkAgreement
  },
  {
    "classic-paxos-accept-without-promise": {
      summary: "An acceptor does not raise its promise when it accepts a proposal",
      source: "Lamport, Paxos.tla, action Phase2b",
      edits: { [PAXOS]: [["persist.round(message.round),", ""]] },
      violation: /agreement/,
      isRare: true,
      counterexample: checkThreeRounds(15)
    },
    "classic-paxos-first-proposal": {
      summary: "An acceptor reports the first proposal that it accepted instead of the last",
      source: "Lamport, 2001, section 2.2, phase 1b",
      edits: {
        [PAXOS]: [["persist.proposal(message)", "persist.proposal(state.proposal ?? message)"]]
      },
      violation: /agreement/,
      isRare: true,
      counterexample: checkThreeRounds(15)
    },
    "classic-paxos-stale-round": {
      summary: "An acceptor does not record the new round when it accepts the same value again",
      source: "Lamport, 2001, section 2.2, phase 1b",
      edits: {
        [PAXOS]: [
          [
            "persist.proposal(message)",
            "...(state.proposal?.text === message.text ? [] : [persist.proposal(message)])"
          ]
        ]
      },
      violation: /agreement/,
      isRare: true,
      counterexample: checkFourRounds(18)
    }
  }
)
