import { StateMachine } from "quorate"
import { Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { replicated, served, writer } from "../../simulation/pbft/byzantine.ts"
import { defineSuite } from "../bug.ts"
import * as show from "../counterexamples/pbft.ts"

const CHECKPOINT_PHASES = "src/protocol/checkpointPhases.ts"
const CHECKPOINTS = "src/server/engine/replication/checkpoints.ts"
const CLIENT = "src/protocol/stateMachine/client.ts"
const ORDERING = "apps/pbft/ordering.ts"
const PROOFS = "apps/pbft/proofs.ts"
const STATE = "apps/pbft/state.ts"
const VIEW_CHANGE = "apps/pbft/viewChange.ts"
const VIEW_TIMER = "apps/pbft/viewTimer.ts"

/**
 * Replicas that assign different batches to a slot may disagree, but they may also stall first, or
 * build a certificate that their peers reject.
 */
const UNSAFE =
  /agreement|conflicting|durability|not linearizable|diverge|state: |liveness|"isValid" check/
const STALLED = /liveness/

/** The history omits these calls, so they use a different key than the client programs. */
const submit = ["v", "w"].map((value) =>
  StateMachine.encodeCall(Store.method.put, { key: "k", value })
)

export const suite = defineSuite(
  {
    protocol: replicated,
    options: {
      nodes: 4,
      byzantine: 1,
      mayLag: true,
      calls: { submit },
      clients: [writer("a", 4), writer("b", 4)]
    },
    property: served
  },
  {
    "pbft-small-ordering-quorum": {
      summary: "A replica prepares and commits a batch with f + 1 votes",
      source: "Castro and Liskov, 1999, section 4.2",
      edits: {
        [ORDERING]: [
          ["],\n    quorum: (context) => {", ", (context) => {"],
          ["true }) : []\n      ]\n    }", "true }) : []] }]"],
          ["agreed: (context) => {", "agreed: { oneCorrect: (context) => {"],
          ["persist.time(time) : []]\n  }", "persist.time(time) : []] } }"]
        ]
      },
      violation: UNSAFE
    },
    "pbft-prepared-is-committed": {
      summary: "A replica treats a prepared batch as committed",
      source: "Castro and Liskov, 1999, section 4.2",
      edits: {
        [ORDERING]: [
          [
            "{ tentative: true }",
            "{ checkpoint: slot % Math.ceil(getWatermarks(context).window / 2) === 0 }"
          ]
        ]
      },
      violation: UNSAFE
    },
    "pbft-batch-order-differs": {
      summary: "Half of the replicas execute the requests of a batch in reverse order",
      source: "Castro and Liskov, 1999, section 3",
      edits: {
        [ORDERING]: [
          [
            "const decode = ",
            "const arrange = (all, { self }) => (self % 2 ? all : all.toReversed()), decode = "
          ],
          ["apply(decodeCached(batch),", "apply(arrange(decodeCached(batch), context),"],
          ["apply(commands,", "apply(arrange(commands, context),"]
        ]
      },
      violation: UNSAFE
    },
    "pbft-no-prepare-echo": {
      summary: "A replica that cannot admit a request does not join f + 1 peers in preparing it",
      source: "Castro and Liskov, 2002 (request authentication)",
      edits: { [ORDERING]: [["isSupported ? forward.prepare(votes.value) : []", "[]"]] },
      violation: STALLED,
      isRare: true,
      counterexample: show.noPrepareEcho
    },
    "pbft-votes-in-old-view": {
      summary: "A replica keeps voting in a view that it has left",
      source: "Castro and Liskov, 1999, section 4.4",
      edits: {
        [ORDERING]: [
          ['if (view < state.view) return "stale view"', ""],
          ["view < state.view || votes.includesSelf", "votes.includesSelf"],
          ["if (view < state.view) return []", ""]
        ]
      },
      violation: UNSAFE
    },
    "pbft-read-skips-tentative": {
      summary: "A read does not wait for tentatively executed requests",
      source: "Castro and Liskov, 1999, section 5.1",
      edits: { [ORDERING]: [[", ...state.prepared.keys()", ""]] },
      violation: /not linearizable/
    },
    "pbft-tentative-any-view": {
      summary: "A client counts tentative replies from different views together",
      source: "Castro and Liskov, 1999, section 5.1",
      edits: {
        "src/quorum/Policy.ts": [["other.index === index && other.round === round && ", ""]]
      },
      violation: /combined tentative replies|real time|not linearizable/
    },
    "pbft-read-never-ordered": {
      summary: "A client does not order a read on which the replicas disagree",
      source: "Castro and Liskov, 1999, section 5.1",
      edits: {
        [CLIENT]: [
          [
            "yield* Effect.match(replies, { onFailure: () => {}, onSuccess: findAgreed })",
            "findAgreed(yield* replies)"
          ]
        ]
      },
      violation: STALLED,
      isRare: true
    },
    "pbft-small-read-quorum": {
      summary: "A client accepts the result of an unordered read from f + 1 replicas",
      source: "Castro and Liskov, 1999, section 5.1",
      edits: { [CLIENT]: [["ELECT_QUORUM : MATCHING", "ELECT_QUORUM : VOUCHED"]] },
      violation: /not linearizable/
    },
    "pbft-watermark-off-by-one": {
      summary: "A stable checkpoint advances the low water mark one slot too far",
      source: "Castro and Liskov, 1999, section 4.3",
      edits: { [CHECKPOINTS]: [["index: index + 1", "index: index + 2"]] },
      violation: STALLED
    },
    "pbft-small-checkpoint-quorum": {
      summary: "A checkpoint becomes stable with f + 1 votes",
      source: "Castro and Liskov, 1999, section 4.3",
      edits: {
        [CHECKPOINT_PHASES]: [
          ["agreed: ({", "agreed: { oneCorrect: ({"],
          ["(votes.certificate)", "(votes.certificate) }"]
        ],
        [CHECKPOINTS]: [["certificate, system.quorum)", "certificate, system.oneCorrect)"]]
      },
      violation: /"isValid" check|liveness/
    },
    "pbft-unvouched-snapshot": {
      summary: "A replica fetches a snapshot that only one replica has announced",
      source: "Castro and Liskov, 2002 (state transfer)",
      edits: {
        [CHECKPOINT_PHASES]: [["agreed: ({", "each: ({"]],
        [CHECKPOINTS]: [
          [
            "import { offerState }",
            'import { fetchState } from "./installSnapshot.ts"; import { offerState }'
          ],
          [
            "certificate))) return",
            "certificate))) return fetchState(state, machine, " +
              "spec.input.decode(certificate.body), certificate.votes.map(({ author }) => author))"
          ]
        ]
      },
      // The replica stalls, or installs a snapshot and replies from a state that nobody decided.
      violation: /liveness|P11|hole/
    },
    "pbft-no-request-timeout": {
      summary: "A replica does not suspect a primary that leaves requests waiting",
      source: "Castro and Liskov, 1999, section 4.4",
      edits: { [VIEW_CHANGE]: [["hasExpired(timer, directives.isConnected(primary)) || ", ""]] },
      violation: STALLED
    },
    "pbft-no-new-view-timeout": {
      summary: "A replica waits indefinitely for the next primary's NewView message",
      source: "MinBFT#180; Castro and Liskov, 1999, section 4.5.2",
      edits: { [VIEW_CHANGE]: [["hasExpired(timer,", "active && hasExpired(timer,"]] },
      violation: STALLED
    },
    "pbft-no-backoff": {
      summary: "The view-change timeout does not grow from one view to the next",
      source: "Castro and Liskov, 1999, section 4.5.2",
      edits: { [VIEW_TIMER]: [["Math.min(backoff + 1, BACKOFF_MAX)", "backoff"]] },
      violation: STALLED
    },
    "pbft-leaves-view-alone": {
      summary: "A replica leaves its view on its own timeout, without waiting for a quorum",
      source: "Bravo, Chockler and Gotsman, 2022",
      edits: { [VIEW_CHANGE]: [["votes.highestRound(system.quorum)", "state.suspected"]] },
      violation: STALLED,
      isRare: true,
      regressionTest: {
        file: "test/simulation/pbft/failover.test.ts",
        title: "keeps that replica voting in the current view"
      }
    },
    "pbft-no-suspicion-echo": {
      summary: "A replica does not echo a suspicion that f + 1 replicas share",
      source: "Bravo, Chockler and Gotsman, 2022",
      edits: { [VIEW_CHANGE]: [["highestRound(system.oneCorrect)", "highestRound(system.all)"]] },
      violation: STALLED,
      isRare: true,
      counterexample: show.noSuspicionEcho
    },
    "pbft-view-change-omits-prepared": {
      summary: "A ViewChange message contains no prepared certificates",
      source: "Castro and Liskov, 1999, section 4.4",
      edits: { [VIEW_CHANGE]: [["[...prepared]", "[]"]] },
      violation: UNSAFE
    },
    "pbft-view-change-omits-executed": {
      summary: "A ViewChange message omits the certificates of slots that the replica has executed",
      source: "Castro and Liskov, 1999, section 4.4",
      edits: {
        [VIEW_CHANGE]: [
          ["clock, persist, forward, report }", "clock, persist, forward, report, lanes }"],
          ["makeViewChange(view, state, system)", "makeViewChange(view, state, system, lanes)"],
          ["  system: QuorumSystem\n", "system, { slots }"],
          ["[...prepared]", "[...prepared].filter(([slot]) => slot > slots.applied)"]
        ]
      },
      violation: UNSAFE
    },
    "pbft-small-view-change-quorum": {
      summary: "A view starts with f + 1 ViewChange messages",
      source: "Castro and Liskov, 1999, section 4.4",
      edits: {
        [VIEW_CHANGE]: [["votes.agreed(system.quorum)", "votes.agreed(system.oneCorrect)"]],
        [PROOFS]: [["viewChanges, system, system.quorum", "viewChanges, system, system.oneCorrect"]]
      },
      violation: UNSAFE
    },
    "pbft-unverified-prepared-certificate": {
      summary: "A replica does not verify the prepared certificates in a ViewChange message",
      source: "Sigma Prime's Anchor#549",
      edits: {
        [PROOFS]: [["(getPrepared(proof)?.round ?? view)", "proof.round"]]
      },
      violation: UNSAFE,
      isRare: true,
      counterexample: show.unverifiedPreparedCertificate
    },
    "pbft-first-prepared-certificate": {
      summary: "A new view adopts a slot's first certificate, not the one from the highest view",
      source: "Polygon's go-ibft#52",
      edits: {
        [PROOFS]: [["certificate.round >= (highest.get(slot)?.round ?? 0)", "!highest.has(slot)"]]
      },
      violation: UNSAFE,
      isRare: true
    },
    "pbft-no-null-requests": {
      summary: "A new primary skips the slots in which nothing was prepared",
      source: "Castro and Liskov, 1999, section 4.4",
      edits: {
        [ORDERING]: [
          [
            "steps.push(forward",
            "if (Buffer.compare(digest, packBatch().digest) !== 0) steps.push(forward"
          ]
        ]
      },
      violation: STALLED
    },
    "pbft-new-view-not-enforced": {
      summary: "A backup accepts a batch that conflicts with the NewView message",
      source: "Castro and Liskov, 1999, section 4.4",
      edits: { [ORDERING]: [['"batch conflicts with the NewView message"', "undefined"]] },
      violation: UNSAFE,
      isRare: true
    },
    "pbft-proposal-below-checkpoint": {
      summary: "A backup ignores a new view's checkpoint, and accepts proposals below it",
      source: "Castro and Liskov, 1999, section 4.4",
      edits: {
        [ORDERING]: [["slot <= state.viewStart.stableSlot", "false"]],
        [VIEW_CHANGE]: [["directives.adoptCheckpoint(stable), ", ""]],
        [CHECKPOINTS]: [['"stable", message, to: "all"', '"stable", message, to: state.self']]
      },
      violation: UNSAFE,
      isRare: true,
      counterexample: show.proposalBelowCheckpoint
    },
    "pbft-restart-forgets-prepared": {
      summary: "A replica keeps its prepared certificates only in memory",
      source: "Celo#396",
      edits: {
        [STATE]: [
          ["  prepared: new Map(),\n", ""],
          ["lastCommitted: 0,", "lastCommitted: 0, prepared: new Map(),"],
          ["for (const slot of prepared.keys()) if (slot <= stable) prepared.delete(slot)", ""]
        ],
        [ORDERING]: [
          [
            "persist.prepared(votes.certificate)",
            "context.update.prepared(new Map(state.prepared).set(slot, votes.certificate))"
          ]
        ]
      },
      violation: UNSAFE
    },
    "pbft-restart-resumes-old-view": {
      summary: "A replica that restarts during a view change returns to the view that it has left",
      source: "neo-modules#778",
      edits: {
        [STATE]: [
          ["viewStart: { stableSlot: 0,", "viewStart: { view: 0, stableSlot: 0,"],
          ["state.viewStart = { stableSlot,", "state.viewStart = { view, stableSlot,"]
        ],
        [VIEW_CHANGE]: [
          [
            "setTimer }) => [",
            "setTimer, persist }) => [state.active ? [] : persist.viewInstalled(state.viewStart),"
          ]
        ]
      },
      violation: UNSAFE,
      isRare: true,
      counterexample: show.restartResumesOldView
    }
  }
)
