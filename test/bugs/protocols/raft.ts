import { RaftNode } from "../../../examples/raft/raft.ts"
import { defineSuite } from "../bug.ts"
import { delayVotes, restartBeforeSync } from "../counterexamples/raft.ts"

const RAFT = "examples/raft/raft.ts"
const SET_TIMER = 'setTimer("election", electionTimeoutMs(self, system))'
const ON_START = `onStart: ({ self, system, setTimer }) =>\n        ${SET_TIMER}`

export const suite = defineSuite(
  {
    protocol: RaftNode,
    options: { nodes: 3, calls: { add: [1, 10, -3].map((amount) => ({ amount })) } }
  },
  {
    "raft-longest-log": {
      summary: "A node votes for a candidate with a longer log, whatever its last term",
      source: "Ongaro and Ousterhout, 2014, section 5.4.1",
      edits: {
        [RAFT]: [["lastLogTerm < ownLastTerm || (lastLogTerm === ownLastTerm && ", "("]]
      },
      violation: /agreement|durability|conflicting/,
      isRare: true
    },
    "raft-commits-old-term": {
      summary: "A leader commits an entry of an earlier term by counting replicas",
      source: "Ongaro and Ousterhout, 2014, figure 8",
      edits: { [RAFT]: [["LEADER || termAt(state, index) !== term)", "LEADER)"]] },
      violation: /agreement|durability|conflicting/,
      isRare: true
    },
    "raft-votes-twice": {
      summary: "A node votes for two candidates in one term",
      source: "Ongaro and Ousterhout, 2014, section 5.2",
      edits: { [RAFT]: [[" || (votedFor !== 0 && votedFor !== author)", ""]] },
      violation: /agreement|durability|conflicting/
    },
    "raft-stale-vote": {
      summary: "A candidate counts the votes of an earlier term",
      source: "akka-raft#46",
      edits: { [RAFT]: [["CANDIDATE || term !== state.currentTerm)", "CANDIDATE)"]] },
      violation: /agreement|durability|conflicting/,
      isRare: true,
      counterexample: delayVotes
    },
    "raft-term-not-persisted": {
      summary: "A restarted node takes its term from its last log entry",
      source: "Ongaro and Ousterhout, 2014, figure 2",
      edits: {
        [RAFT]: [
          [
            ON_START,
            `onStart: ({ state, self, system, persist, setTimer }) => [
          persist.currentTerm(termAt(state, state.last)), ${SET_TIMER}]`
          ]
        ]
      },
      violation: /agreement|durability|conflicting/
    },
    "raft-ack-before-sync": {
      summary: "A follower acknowledges an entry before the entry is durable",
      source: "Ongaro and Ousterhout, 2014, figure 2",
      edits: { [RAFT]: [["appended: {", "appended: { sendBeforeSync: true,"]] },
      violation: /agreement|durability|conflicting/,
      isRare: true,
      counterexample: restartBeforeSync
    },
    "raft-restart-without-timer": {
      summary:
        "A restarted node starts no election timer until a leader or a candidate contacts it",
      source: "Ongaro and Ousterhout, 2014, section 5.2",
      edits: {
        [RAFT]: [
          [
            ON_START,
            `onStart: ({ state, self, system, setTimer }) =>
          state.currentTerm > 0 ? [] : ${SET_TIMER}`
          ]
        ]
      },
      violation: /never completed|liveness|totality/,
      isRare: true
    }
  }
)
