import { TendermintNode } from "../../../examples/tendermint/tendermint.ts"
import { defineSuite } from "../bug.ts"
import { checkTwoRounds, restartLockedNode } from "../counterexamples/tendermint.ts"

const TENDERMINT = "examples/tendermint/tendermint.ts"

export const suite = defineSuite(
  {
    protocol: TendermintNode,
    options: {
      nodes: 4,
      byzantine: 1,
      calls: { submit: [1, 10, -3].map((amount) => ({ amount })) }
    }
  },
  {
    "tendermint-proof-any-height": {
      summary: "A node accepts the certificate of another height as proof of a decision",
      source: "Buchman et al., 2018, algorithm 1, line 49",
      edits: { [TENDERMINT]: [["proof?.index !== height ||", "proof === undefined ||"]] },
      violation: /agreement|durability|conflicting/
    },
    "tendermint-unsigned-stop-sign": {
      summary: "A node applies a stop sign that no member has signed",
      source: "Lamport, Malkhi and Zhou, 2010, section 3",
      edits: {
        "src/wire/signedBytes.ts": [['!isSignedBy(system, "oneCorrect", signatures)', "false"]],
        "src/server/engine/voting/validation.ts": [["spec.reconfigurable === true", "spec"]]
      },
      violation: /liveness/,
      isRare: true,
      regressionTest: {
        file: "test/simulation/forgedRequests.test.ts",
        title: "rejects a leader's proposal of %s"
      }
    },
    "tendermint-round-clears-lock": {
      summary: "A node forgets its lock and its valid value in each new round",
      source: "Buchman et al., 2018, algorithm 1, line 53",
      edits: { [TENDERMINT]: [["if (height !== state.height) state.locked", "state.locked"]] },
      violation: /agreement|durability|conflicting/
    },
    "tendermint-no-lock": {
      summary: "A node prevotes for a value that conflicts with its lock",
      source: "Buchman et al., 2018, algorithm 1, lines 23 and 29",
      edits: { [TENDERMINT]: [["id: votesFor ? id : NIL", "id"]] },
      violation: /agreement|durability|conflicting/,
      isRare: true,
      counterexample: checkTwoRounds(13)
    },
    "tendermint-small-quorum": {
      summary: "A node locks and decides a value with f + 1 votes",
      source: "Buchman et al., 2018, algorithm 1, lines 36 and 49",
      edits: {
        [TENDERMINT]: [
          ["agreed: ({ votes,", "agreed: { oneCorrect: ({ votes,"],
          ["...vote] : valid", "...vote] : valid }"],
          ["agreed: [", "agreed: { oneCorrect: ["],
          ["],\n      heard: [", "] }, heard: ["]
        ]
      },
      violation: /agreement|durability|conflicting|totality|liveness/
    },
    "tendermint-lock-not-persisted": {
      summary: "A node loses its lock when it restarts",
      source: "Tendermint#44",
      edits: {
        [TENDERMINT]: [
          ["volatile: () => ({", "volatile: () => ({ lock: undefined,"],
          ["state, seen, persist,", "state, seen, persist, update,"],
          ["persist.locked({ round, id })", "update.lock({ height, round, id })"],
          ["{ locked } = state", "locked = state.lock?.height === height ? state.lock : undefined"]
        ]
      },
      violation: /agreement|durability|conflicting/,
      isRare: true,
      counterexample: restartLockedNode
    }
  }
)
