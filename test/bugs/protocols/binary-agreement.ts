import type { Verdict } from "quorate/testing"
import { BinaryAgreementNode } from "../../../apps/blocks/agreement.ts"
import { defineSuite } from "../bug.ts"
import { revealCoinEarly, steerAgainstCoin } from "../counterexamples/binary-agreement.ts"

const AGREEMENT = "apps/blocks/agreement.ts"
const NODES = [1, 2, 3, 4]
const STALL = /liveness|totality/

export const suite = defineSuite(
  {
    protocol: BinaryAgreementNode,
    options: {
      nodes: NODES.length,
      byzantine: 1,
      calls: { agree: [{ yes: [1, 2] }, { yes: [2, 3, 4] }, { yes: [] }] }
    },
    property: (run) => [
      run.agreement("agree", ({ yes }) => yes),
      run.totality("agree"),
      ...run.calls.map(({ input, outcome }): Verdict => {
        const correct = NODES.filter((node) => !run.byzantine.includes(node))
        const proposed = correct.map((node) => input.yes.includes(node))
        return outcome.kind !== "ok" || proposed.includes(outcome.output.yes)
          ? { holds: true }
          : { holds: false, reason: "validity: no correct node proposed the decision" }
      })
    ]
  },
  {
    "binary-agreement-no-relay": {
      summary: "A node does not relay an estimate that f + 1 nodes have sent",
      source: "Mostéfaoui, Moumen and Raynal, 2014, BV-broadcast",
      edits: { [AGREEMENT]: [["return forward.bval({ round, yes })", "return []"]] },
      violation: STALL
    },
    "binary-agreement-stops-early": {
      summary: "A node stops as soon as it decides, although other nodes need further rounds",
      source: "Miller et al., 2016, figure 11",
      edits: { [AGREEMENT]: [["[forward.term({ yes }), ...estimate]", "context.reply({ yes })"]] },
      violation: STALL
    },
    "binary-agreement-no-confirmation": {
      summary: "A node collects its values from `aux` messages, which can arrive after the coin",
      source: "HoneyBadgerBFT#59",
      edits: {
        [AGREEMENT]: [
          ['seen("conf", round)', 'seen("aux", round)'],
          ["values: message.values", "values: [message.yes]"]
        ]
      },
      violation: STALL,
      isRare: true,
      counterexample: steerAgainstCoin
    },
    "binary-agreement-unaccepted-votes": {
      summary: "A vote counts toward the quorum although its value is not in `bin_values`",
      source: "hbbft, commit 51ef11b",
      edits: { [AGREEMENT]: [["isQuorum(counted.map", "isQuorum(votes.map"]] },
      // A node that has accepted no value yet fails the `isValid` check of its own `conf` message.
      violation: /agreement:|validity|conflicting|liveness|totality|isValid/
    },
    "binary-agreement-unaccepted-values": {
      summary: "A node collects values that are not in `bin_values`",
      source: "Mostéfaoui, Moumen and Raynal, 2014, the rule for AUX messages",
      edits: {
        [AGREEMENT]: [["VALUES.filter((yes) => isAccepted(context, round, yes))", "VALUES"]]
      },
      violation: /agreement:|validity|conflicting|liveness|totality/
    },
    "binary-agreement-early-coin": {
      summary: "A node discards a coin that arrives before a quorum of `conf` messages",
      source: "hbbft#171",
      edits: { [AGREEMENT]: [["undefined) return wait", "undefined) return []"]] },
      violation: STALL,
      isRare: true,
      counterexample: revealCoinEarly
    },
    "binary-agreement-decides-against-coin": {
      summary: "A node decides the only value that it has collected, whatever the coin",
      source: "Mostéfaoui, Moumen and Raynal, 2014, the decision rule",
      edits: { [AGREEMENT]: [[" && yes === coin", ""]] },
      violation: /agreement:|conflicting|liveness|totality/
    },
    "binary-agreement-no-term-relay": {
      summary: "A node does not relay a decision that f + 1 nodes have sent",
      source: "MacBrough, 2018, the rule for FINISH messages",
      edits: {
        [AGREEMENT]: [
          ["oneCorrect: ({ votes, forward }) => forward.term({ yes: votes.value }),", ""]
        ]
      },
      violation: STALL
    }
  }
)
