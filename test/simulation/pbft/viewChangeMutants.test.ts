/** Injects bugs into PBFT's view change, and checks that the tests detect them. */
import { fromBinary } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import { ATTACKS } from "../../../apps/pbft/cli/attacks.ts"
import { NULL_DIGEST } from "../../../apps/pbft/state.ts"
import { ProposalSchema } from "../../../gen/pbft/v1/pbft_pb.ts"
import {
  CHECKPOINT_EVERY,
  type Handler,
  oneAtATime,
  overrideHandlers,
  put,
  type ScenarioOptions,
  startAfter,
  writer
} from "./byzantine.ts"
import {
  DISAGREEMENT,
  doNothing,
  dropMessages,
  oneCall,
  STALLED,
  testMutants,
  twoOfFour,
  withContext
} from "./mutate.ts"

const isNull = (digest = new Uint8Array()) => Buffer.compare(digest, NULL_DIGEST) === 0
const showingNothing = withContext(({ state }) => ({ state: { ...state, prepared: new Map() } }))
/** Makes a node act as if it were still active in the message's view. */
const inItsView = withContext(({ state, round: view }) => ({
  state: { ...state, view, active: true }
}))

/** Leaves the first view before any other node does. */
const leavingEarly: Handler = ({ state, forward }, correct) =>
  state.view === 0 && state.next > 1
    ? [correct(), forward.suspect({ view: 1 }), forward.viewChange({ view: 1 })].flat()
    : correct()

/** Lets only node 3 commit the first batches, and hides those batches from node 2. */
const decidedAtNode3 = dropMessages(
  (phase, to) =>
    (phase === "commit" && to !== 3) ||
    (to === 2 && (phase === "prepare" || phase === "prePrepare"))
)

/** Delays phase messages by `ms` on the links that `isSlow` selects. */
const slow =
  (ms: number, isSlow: (from: number, to: number) => boolean): ScenarioOptions["script"] =>
  ({ world: { network, time } }) => {
    const send = network.send.bind(network)
    const sendLate: typeof send = (from, to, bytes, kind) => {
      if (kind !== "phase" || !isSlow(from, to)) return send(from, to, bytes, kind)
      time.after(ms, () => send(from, to, bytes, kind))
      return true
    }
    Object.assign(network, { send: sendLate })
  }

/** Makes a node skip the checkpoint at which the new view starts. */
const withoutCheckpoint = withContext(({ lanes }) => ({
  lanes: { ...lanes, slots: { applied: 0 } }
}))

testMutants({
  "replicas that keep voting in a view that they have left": {
    expectedFailure: DISAGREEMENT,
    handlers: { prePrepare: inItsView, prepare: inItsView },
    faultyProtocol: overrideHandlers({
      tick: ({ forward }) => forward.suspect({ view: 1 }),
      suspect: doNothing,
      viewChange: ({ votes, update, wait }) => (votes.count > 1 ? update.lastApplied(1) : wait),
      // Propose in the old view once nodes 3 and 4 have left it.
      onTurnEnd: ({ state, forward, wait }) =>
        state.lastApplied > 0 ? forward.prePrepare({ view: 0, slot: 1, batch: {} }) : wait
    }),
    attack: dropMessages((_, to) => to === 2),
    script: ({ world: { network } }) => {
      for (const node of [3, 4]) network.cut(2, node, 3_000)
    }
  },
  "replicas that never leave a view": {
    expectedFailure: STALLED,
    handlers: { tick: doNothing },
    attack: ATTACKS["silent"]!
  },
  "view-change timeouts that do not back off": {
    expectedFailure: STALLED,
    handlers: {
      tick: withContext(({ state }) => ({
        state: { ...state, timer: { ...state.timer, backoff: 0 } }
      }))
    },
    script: slow(600, () => true)
  },
  "replicas that leave a view on their own timeout": {
    expectedFailure: STALLED,
    handlers: {
      suspect: withContext(({ votes, state }) => ({
        votes: { ...votes, highestRound: () => state.suspected }
      }))
    },
    // Only node 4 learns of the call, so it moves through the views alone.
    faultyProtocol: overrideHandlers({ tick: ({ forward }) => forward.relay(oneCall) }),
    attack: dropMessages((phase, to) => phase !== "relay" || to !== 4),
    clients: [startAfter(30_000, put("x", "a"))]
  },
  "replicas that do not echo their peers' suspicions": {
    expectedFailure: STALLED,
    handlers: {
      suspect: withContext(({ system }) => ({ system: { ...system, oneCorrect: system.all } }))
    },
    // The timer of node 4 never expires, so only its echo can complete the quorum.
    protocol: overrideHandlers({
      tick: ({ self, wait }, correct) => (self === 4 ? wait : correct())
    }),
    attack: ATTACKS["silent"]!
  },
  "view-change messages that omit prepared certificates": {
    expectedFailure: DISAGREEMENT,
    handlers: { suspect: showingNothing },
    attack: decidedAtNode3,
    small: { nodes: 2, recipients: (call) => [call + 1], timers: [0, 1], steps: 15 }
  },
  "a view-change quorum of two out of four": {
    expectedFailure: DISAGREEMENT,
    handlers: { viewChange: twoOfFour, newView: twoOfFour },
    attack: decidedAtNode3,
    faultyProtocol: overrideHandlers({ tick: leavingEarly })
  },
  "a new primary that skips slots for which nothing was prepared": {
    expectedFailure: STALLED,
    handlers: {
      onTurnEnd: (_, correct) =>
        [correct()]
          .flat()
          .filter(({ method, message }) => method !== "prePrepare" || !isNull(message.digest))
    },
    attack: {
      toMember: ({ phase, body }) => {
        const isFirst = phase === "prePrepare" && fromBinary(ProposalSchema, body).slot === 1
        return isFirst || phase === "commit" ? undefined : body
      }
    }
  },
  "backups that accept any batch from a new primary": {
    expectedFailure: DISAGREEMENT,
    handlers: {
      prePrepare: withContext(({ state }) => ({
        state: { ...state, viewStart: { ...state.viewStart, digests: [] } }
      }))
    },
    node: 2,
    faultyProtocol: overrideHandlers({
      tick: leavingEarly,
      onTurnEnd: ({ state: { view, next, active, viewStart }, forward }, correct) =>
        active && view === 1 && next <= viewStart.digests.length
          ? forward.prePrepare({ view, slot: next, batch: {} })
          : correct()
    }),
    attack: dropMessages((phase, to) => phase === "commit" && to !== 1),
    script: ({ world }) => world.network.cut(1, 3, 4_000)
  },
  "backups that accept proposals for slots below a stable checkpoint": {
    expectedFailure: DISAGREEMENT,
    handlers: {
      prePrepare: withContext(({ state }) => ({
        state: { ...state, viewStart: { stableSlot: 0, digests: [] } }
      })),
      newView: withoutCheckpoint
    },
    node: 2,
    // Node 4 has executed nothing when node 2 starts a view above node 1's checkpoint.
    faultyProtocol: overrideHandlers({
      checkpoint: doNothing,
      newView: withoutCheckpoint,
      tick: ({ state: { view }, lanes: { slots }, forward, setTimer }) => {
        const again = setTimer("tick", 400)
        return slots.applied < CHECKPOINT_EVERY || view > 0
          ? again
          : [again, forward.suspect({ view: 1 })]
      },
      viewChange: ({ votes }, correct) =>
        [correct()].flat().filter(({ method }) => method !== "newView" || votes.count === 4),
      onTurnEnd: ({ state: { view, active, viewStart }, forward, wait }) =>
        active && view === 1
          ? Array.from({ length: viewStart.stableSlot }, (_, at) =>
              forward.prePrepare({ view, slot: at + 1, batch: {} })
            )
          : wait
    }),
    attack: {
      toMember: ({ phase, to, round, body }) => {
        const isOld = (phase === "prepare" || phase === "commit") && round === 0
        return (phase === "checkpoint" && to > 2) || (to === 4 && isOld) ? undefined : body
      }
    },
    clients: [
      Effect.forEach(Array.from({ length: CHECKPOINT_EVERY }), () => put("x", "a")),
      startAfter(7_000, writer("b"))
    ],
    script: slow(5_000, (from, to) => from === 1 && to === 4)
  },
  "backups that keep a primary that serves one call at a time": {
    expectedFailure: /AssertionError/,
    handlers: {
      tick: withContext(({ calls: { oldest, endedCount, count } }) => ({
        calls: { oldest, endedCount, count, after: () => (oldest === undefined ? [] : [oldest]) }
      }))
    },
    ...oneAtATime
  }
})
