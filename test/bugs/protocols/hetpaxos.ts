import { StateMachine } from "quorate"
import { log } from "../../../apps/hetpaxos/log.ts"
import { hetpaxos } from "../../../apps/hetpaxos/protocol.ts"
import { Log } from "../../../gen/hetpaxos/v1/log_pb.ts"
import { withWindow } from "../../sim/protocols.ts"
import { defineSuite, type Suite } from "../bug.ts"
import * as scripts from "../counterexamples/hetpaxos.ts"

const DAG = "apps/hetpaxos/dag.ts"
const PROTOCOL = "apps/hetpaxos/protocol.ts"
const STATE = "apps/hetpaxos/state.ts"
const DIVERGENCE = /agreement|sequential execution|but the group decided/

const protocol = hetpaxos(log)

export const suite: Suite = defineSuite(
  {
    protocol: { ...protocol, spec: withWindow(protocol.spec, 8) },
    options: {
      // The graph from docs/protocols/hetpaxos.md in which any one node may be Byzantine.
      nodes: 6,
      learners: {
        bank: { quorum: { needed: 4, of: [1, 2, 3, 4, 5] } },
        customer: { quorum: { needed: 4, of: [2, 3, 4, 5, 6] } }
      },
      agree: [{ learners: ["bank", "customer"], while: { needed: 5, of: [1, 2, 3, 4, 5, 6] } }],
      byzantine: 1,
      mayLag: true,
      calls: {
        submit: ["a", "b", "c"].map((text) => StateMachine.encodeCall(Log.method.append, { text }))
      }
    },
    property: (run) =>
      run.agreement(
        "submit",
        (result) => StateMachine.decodeResult(Log.method.append, result).position
      )
  },
  {
    "hetpaxos-separate-votes": {
      summary: "Acceptors vote for each learner separately, so one learner can block the other",
      source: "Sheff et al., 2020, as published; see docs/protocols/hetpaxos.md",
      edits: { [STATE]: [["declared.isMerged ? merge(declared) : declared", "declared"]] },
      violation: /liveness/
    },
    "hetpaxos-never-buried": {
      summary: "A vote binds its acceptor even after a quorum has seen a higher, conflicting vote",
      source: "Sheff et al., 2020, the definition of Buried",
      edits: { [DAG]: [[" && !isBuried(graph, nodes, past, { author, vote, l })", ""]] },
      violation: /liveness/
    },
    "hetpaxos-unjustified-ballot": {
      summary:
        "An acceptor promises any proposed ballot, even one that no correct node has reached",
      source: "Castro and Liskov, 1999: a node joins a later view only if f + 1 nodes have",
      edits: {
        [PROTOCOL]: [
          ["ballots.filter((it) => it.number <= open.currentBallot || isPromised(it))", "ballots"]
        ]
      },
      violation: /liveness/,
      isRare: true,
      counterexample: () => scripts.equivocateInLateBallot(suite)
    },
    "hetpaxos-decision-without-votes": {
      summary: "A node that decides does not pass on the votes, which its peers may have missed",
      source: "Sheff et al., 2020: acceptors forward every message that they receive",
      edits: { [PROTOCOL]: [["getDecidingVotes(open.slot).map(fromHex)", "[]"]] },
      violation: /liveness/,
      isRare: true,
      counterexample: () => scripts.showVoteToOneNode(suite)
    },
    "hetpaxos-caught-disconnects": {
      summary: "One caught acceptor disconnects the learners, even if a safe set remains",
      source: "Sheff et al., 2020, the definition of Connected",
      edits: { [DAG]: [["!intersectsAll(trust[a]![b]!, past.caught)", "past.caught === 0"]] },
      violation: DIVERGENCE,
      isRare: true,
      counterexample: () => scripts.getCaughtAfterDecision(suite)
    },
    "hetpaxos-buried-by-ballot": {
      summary: "A higher ballot buries a vote, even if that ballot has only promises",
      source: "Sheff et al., 2020, the definition of Buried",
      edits: {
        [DAG]: [
          ['({ highest }: Pick<Vertex, "highest">)', '({ ballot }: Pick<Vertex, "ballot">)'],
          [
            "isHigher(highest[l]!.first) || isHigher(highest[l]!.second)",
            "isHigher({ ballot, depth: 0 })"
          ]
        ]
      },
      violation: DIVERGENCE,
      isRare: true,
      counterexample: () => scripts.proposeAfterDecision(suite)
    }
  }
)
