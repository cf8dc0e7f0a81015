import { paxos } from "../../../apps/paxos/protocol.ts"
import { counter, toAddition } from "../../../examples/simplex/counter.ts"
import { defineSuite } from "../bug.ts"
import { checkTwoLeaders } from "../counterexamples/paxos.ts"

const PAXOS = "apps/paxos/paxos.ts"
const ELECTION = "apps/paxos/election.ts"
const DIVERGENCE = /agreement|durability|conflicting|at most once/

export const suite = defineSuite(
  {
    protocol: paxos(counter),
    options: { nodes: 5, windows: { slots: 4 }, calls: { submit: [1, 10, -3].map(toAddition) } }
  },
  {
    "paxos-learn-old-proposal": {
      summary: "A learner applies the value that it accepted in another ballot",
      source: "Lamport, 2001, section 2.3",
      edits: { [PAXOS]: [["proposal?.ballot === ballot ?", "proposal !== undefined ?"]] },
      violation: DIVERGENCE
    },
    "paxos-single-vote": {
      summary: "A learner decides a slot with a single vote",
      source: "Lamport, 2001, section 2.3",
      edits: { [PAXOS]: [["accept: ({ index: slot", "oneCorrect: ({ index: slot"]] },
      violation: /agreement|durability|conflicting|at most once|quorum: /
    },
    "paxos-single-promise": {
      summary: "A candidate becomes the leader with a single promise",
      source: "Lamport, 2001, section 2.2, phase 2a",
      edits: { [PAXOS]: [["elect: ({", "oneCorrect: ({"]] },
      violation: DIVERGENCE
    },
    "paxos-accept-old-ballot": {
      summary: "An acceptor accepts a proposal although it has promised a higher ballot",
      source: "Lamport, 2001, section 2.2, P1a",
      edits: { [PAXOS]: [['if (ballot < state.promised) return ignore("stale ballot")', ""]] },
      violation: /agreement|durability|conflicting|at most once|liveness/
    },
    "paxos-ignore-reports": {
      summary: "A new leader proposes no-ops instead of the reported values",
      source: "Lamport, 2001, section 2.2, P2c",
      edits: { [PAXOS]: [["highest!.batch", "NO_OP"]] },
      violation: DIVERGENCE
    },
    "paxos-promise-omits-accepted": {
      summary: "A promise reports no accepted proposals",
      source: "Lamport, 2001, section 2.2, phase 1b",
      edits: { [PAXOS]: [["{ lastAccepted } = state", "lastAccepted = 0"]] },
      violation: DIVERGENCE
    },
    "paxos-promise-omits-applied": {
      summary: "A promise omits the slots that the acceptor has applied",
      source: "Lamport, 2001, section 3",
      edits: {
        [PAXOS]: [
          ["state.accepted.get(next)", "state.accepted.get(next > lanes.slots.applied ? next : 0)"]
        ]
      },
      violation: DIVERGENCE,
      isRare: true,
      counterexample: checkTwoLeaders(12)
    },
    "paxos-no-failover": {
      summary: "A node that has followed a leader never starts an election",
      source: "Lamport, 2001, section 2.4",
      edits: { [ELECTION]: [["const isDue = ", "const isDue = state.followed === 0 && "]] },
      violation: /never completed|liveness|totality/
    },
    "paxos-promise-not-persisted": {
      summary:
        "A restarted acceptor remembers only the ballots in which it has accepted a proposal",
      source: "Lamport, 2001, section 2.5; Michael et al., 2017",
      edits: {
        [ELECTION]: [
          [
            "update, setTimer }) => [",
            "persist, update, setTimer }) => [persist.promised(state.followed),"
          ]
        ]
      },
      violation: DIVERGENCE,
      isRare: true
    },
    "paxos-restart-reuses-ballot": {
      summary:
        "A restarted leader counts retransmitted promises, and leads in its old ballot again",
      source: "Lamport, 2001, section 2.5",
      edits: {
        [PAXOS]: [
          ["ballot !== state.preparing || ballot !== state.promised", "ballot !== state.promised"]
        ]
      },
      violation: /agreement|durability|conflicting|at most once|two values|different value/
    }
  }
)
