import { StateMachine } from "quorate"
import { counter, toAddition } from "../../../examples/mysticeti/counter.ts"
import { Counter } from "../../../examples/mysticeti/gen/mysticeti/v1/mysticeti_pb.ts"
import { mysticeti } from "../../../examples/mysticeti/mysticeti.ts"
import { defineSuite, type Suite } from "../bug.ts"
import * as scripts from "../counterexamples/mysticeti.ts"

const MYSTICETI = "examples/mysticeti/mysticeti.ts"
const DAG = "examples/mysticeti/dag.ts"
const DIVERGENCE = /agreement|diverged|sequential execution|but the group decided/

export const suite: Suite = defineSuite(
  {
    protocol: mysticeti(counter, { depth: 4, interval: 8 }),
    options: {
      nodes: 4,
      byzantine: 1,
      mayLag: true,
      // The WAL's limits scale with this limit, so the nodes compact their WALs in most runs.
      limits: { bodyBytesMax: 16_384 },
      calls: {
        submit: [1, 20, -3].map(toAddition)
      }
    },
    property: (run) =>
      run.agreement(
        "submit",
        (result) => StateMachine.decodeResult(Counter.method.add, result).amount
      )
  },
  {
    "mysticeti-support-by-author": {
      summary: "A reference to any block of the leader supports the first one that a node received",
      source: "Babel et al., 2023, the definition of support",
      edits: {
        [DAG]: [
          [
            'supports: parents.find(({ author }) => author === leader)?.id ?? "",',
            `supports: parents.some(({ author }) => author === leader)
              ? getBlocks(dag, block.round - 1).find(({ author }) => author === leader)!.id
              : "",`
          ]
        ]
      },
      violation: DIVERGENCE
    },
    "mysticeti-snapshot-without-ordered": {
      summary: "A node that installs a snapshot keeps its old record of which blocks are ordered",
      source: "Babel et al., 2023: a leader orders only the blocks that no earlier leader ordered",
      edits: {
        [MYSTICETI]: [
          [
            "? persist.position(position) :",
            "? persist.position({ ...position, ordered: state.position.ordered }) :"
          ]
        ]
      },
      violation: DIVERGENCE
    },
    "mysticeti-commit-on-support": {
      summary: "A node commits a leader that a quorum supports, without waiting for certificates",
      source: "Babel et al., 2023, the direct decision rule",
      edits: {
        [DAG]: [['getBlocks(dag, round + 2), "certifies"', 'getBlocks(dag, round + 1), "supports"']]
      },
      violation: DIVERGENCE
    },
    "mysticeti-early-anchor": {
      summary:
        "The anchor of an undecided leader may be in the round of that leader's certificates",
      source: "Babel et al., 2023, the indirect decision rule",
      edits: { [DAG]: [["let anchorRound = round + 3", "let anchorRound = round + 2"]] },
      violation: DIVERGENCE,
      isRare: true,
      counterexample: () => scripts.hideThirdCertificate(suite)
    },
    "mysticeti-unlinked-certificate": {
      summary: "The indirect rule accepts a certificate that is not in the anchor's history",
      source: "Babel et al., 2023, the indirect decision rule",
      edits: {
        [DAG]: [
          [
            "getHistory(dag, anchor, (block) => block.round >= round + 2)",
            "getBlocks(dag, round + 2)"
          ]
        ]
      },
      violation: DIVERGENCE
    },
    "mysticeti-local-garbage-collection": {
      summary: "A leader orders every ancestor that the node has not yet discarded",
      source: "Danezis et al., 2022 (Narwhal): nodes must agree on the garbage collection round",
      edits: { [DAG]: [["round > leader.round - depth && ", ""]] },
      violation: DIVERGENCE,
      isRare: true
    },
    "mysticeti-no-leader-timeout": {
      summary: "A node waits for a leader's block for as long as the leader is connected",
      source: "Babel et al., 2023, the leader timeout",
      edits: { [MYSTICETI]: [["state.expired < round && isEarly", "isEarly"]] },
      violation: /liveness/
    },
    "mysticeti-jump-without-quorum": {
      summary: "A node jumps to the round of any block, even one that lacks a quorum of parents",
      source: "Babel et al., 2023: a valid block references a quorum of the previous round",
      edits: { [MYSTICETI]: [["decided.round + 1)", "decided.round + 1, ...dag.keys())"]] },
      violation: /liveness/
    }
  }
)
