/** The simulator finds bugs that were planted into the view changes of PBFT. */
import { fromBinary } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import { ATTACKS } from "../../../apps/pbft/cli/attacks.ts"
import { ProposalSchema } from "../../../gen/pbft/v1/pbft_pb.ts"
import {
  afterMs,
  CHECKPOINT_EVERY,
  evil,
  type Handler,
  oneAtATime,
  put,
  type Scripted,
  writer
} from "./byzantine.ts"
import {
  DIFFERENT,
  findsAll,
  losing,
  nothing,
  oneCall,
  STOPPED,
  seeing,
  twoOfFour
} from "./mutate.ts"

const showingNothing = seeing(({ state }) => ({ state: { ...state, prepared: new Map() } }))
/** The node still is in the view of the message. */
const inItsView = seeing(({ state, round: view }) => ({ state: { ...state, view, active: true } }))

/** Leaves the first view before anybody else does. */
const leavingEarly: Handler = ({ state, forward }, correct) =>
  state.view === 0 && state.next > 1
    ? [correct(), forward.suspect({ view: 1 }), forward.viewChange({ view: 1 })].flat()
    : correct()

/** Node 3 learns that the first batches are decided, and node 2 gets none of them. */
const decidedAtNode3 = losing(
  (phase, to) =>
    (phase === "commit" && to !== 3) ||
    (to === 2 && (phase === "prepare" || phase === "prePrepare"))
)

/** Phase messages take so long between these nodes. */
const slow =
  (ms: number, isSlow: (from: number, to: number) => boolean): Scripted["script"] =>
  ({ world: { network, time } }) => {
    const send = network.send.bind(network)
    const sendLate: typeof send = (from, to, bytes, kind) => {
      if (kind !== "phase" || !isSlow(from, to)) return send(from, to, bytes, kind)
      time.after(ms, () => send(from, to, bytes, kind))
      return true
    }
    Object.assign(network, { send: sendLate })
  }

/** The node does not take the checkpoint with which the view begins. */
const withoutCheckpoint = seeing(({ lanes }) => ({
  lanes: { ...lanes, slots: { applied: 0 } }
}))

findsAll({
  "nodes that go on in a view that they have left": {
    sign: DIFFERENT,
    handlers: { prePrepare: inItsView, prepare: inItsView },
    runs: evil({
      look: ({ forward }) => forward.suspect({ view: 1 }),
      suspect: nothing,
      viewChange: ({ votes, set, wait }) => (votes.count > 1 ? set.lastApplied(1) : wait),
      // Nodes 3 and 4 have left.
      turnEnd: ({ state, forward, wait }) =>
        state.lastApplied > 0 ? forward.prePrepare({ view: 0, slot: 1, batch: {} }) : wait
    }),
    attack: losing((_, to) => to === 2),
    script: ({ world: { network } }) => {
      for (const node of [3, 4]) network.cut(2, node, 3_000)
    }
  },
  "nodes that never leave a view": {
    sign: STOPPED,
    handlers: { look: nothing },
    attack: ATTACKS["silent"]!
  },
  "nodes that wait for each primary as long as for the first": {
    sign: STOPPED,
    handlers: {
      look: seeing(({ state }) => ({ state: { ...state, timer: { ...state.timer, backoff: 0 } } }))
    },
    script: slow(600, () => true)
  },
  "nodes that leave a view on their own timeout": {
    sign: STOPPED,
    handlers: {
      suspect: seeing(({ votes, state }) => ({
        votes: { ...votes, reached: () => state.suspected }
      }))
    },
    // Node 4 replaces one primary after the other, and nobody hears of it in time.
    runs: evil({ look: ({ forward }) => forward.relay(oneCall) }),
    attack: losing((phase, to) => phase !== "relay" || to !== 4),
    clients: [afterMs(30_000, put("x", "a"))]
  },
  "nodes that do not echo the suspicions of others": {
    sign: STOPPED,
    handlers: {
      suspect: seeing(({ system }) => ({ system: { ...system, oneCorrect: system.all } }))
    },
    // The timer of node 4 never expires, so only its echo can complete the quorum.
    protocol: evil({ look: ({ self, wait }, correct) => (self === 4 ? wait : correct()) }),
    attack: ATTACKS["silent"]!
  },
  "view changes that do not show what was prepared": {
    sign: DIFFERENT,
    handlers: { suspect: showingNothing },
    attack: decidedAtNode3,
    small: { nodes: 2, reaches: (call) => [call + 1], timers: [0, 1], steps: 15 }
  },
  "a view that begins with what two of four nodes show": {
    sign: DIFFERENT,
    handlers: { viewChange: twoOfFour, newView: twoOfFour },
    attack: decidedAtNode3,
    runs: evil({ look: leavingEarly })
  },
  "a new primary that skips slots for which nothing was prepared": {
    sign: STOPPED,
    handlers: {
      turnEnd: (_, correct) =>
        [correct()]
          .flat()
          .filter(({ method, message }) => method !== "prePrepare" || message.batch.timeMs > 0)
    },
    attack: {
      toMember: ({ phase, body }) => {
        const isFirst = phase === "prePrepare" && fromBinary(ProposalSchema, body).slot === 1
        return isFirst || phase === "commit" ? undefined : body
      }
    }
  },
  "nodes that take any batch from a new primary": {
    sign: DIFFERENT,
    handlers: {
      prePrepare: seeing(({ state }) => ({
        state: { ...state, begins: { ...state.begins, digests: [] } }
      }))
    },
    node: 2,
    runs: evil({
      look: leavingEarly,
      turnEnd: ({ state: { view, next, active, begins }, forward }, correct) =>
        active && view === 1 && next <= begins.digests.length
          ? forward.prePrepare({ view, slot: next, batch: {} })
          : correct()
    }),
    attack: losing((phase, to) => phase === "commit" && to !== 1),
    script: ({ world }) => world.network.cut(1, 3, 4_000)
  },
  "nodes that fill slots again that a stable checkpoint covers": {
    sign: DIFFERENT,
    handlers: {
      prePrepare: seeing(({ state }) => ({
        state: { ...state, begins: { above: 0, digests: [] } }
      })),
      newView: withoutCheckpoint
    },
    node: 2,
    // Node 4 has run nothing when node 2 leads a view that begins above the checkpoint of node 1.
    runs: evil({
      checkpoint: nothing,
      newView: withoutCheckpoint,
      look: ({ state: { view }, lanes: { slots }, forward, arm }) => {
        const again = arm("look", 400)
        return slots.applied < CHECKPOINT_EVERY || view > 0
          ? again
          : [again, forward.suspect({ view: 1 })]
      },
      viewChange: ({ votes }, correct) =>
        [correct()].flat().filter(({ method }) => method !== "newView" || votes.count === 4),
      turnEnd: ({ state: { view, active, begins }, forward, wait }) =>
        active && view === 1
          ? Array.from({ length: begins.above }, (_, at) =>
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
      afterMs(7_000, writer("b"))
    ],
    script: slow(5_000, (from, to) => from === 1 && to === 4)
  },
  "nodes that keep a primary that serves one call after the other": {
    sign: /AssertionError/,
    handlers: {
      look: seeing(({ calls: { oldest, ended, count } }) => ({
        calls: { oldest, ended, count, after: () => (oldest === undefined ? [] : [oldest]) }
      }))
    },
    ...oneAtATime
  }
})
