/** Scripted attacks that show the rare bugs of ../protocols/pbft.ts. */

import { create, toBinary } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { operation } from "quorate/testing"
import { Pbft } from "../../../apps/pbft/protocol.ts"
import { NULL_DIGEST } from "../../../apps/pbft/state.ts"
import { Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { RelayedSchema, VoteSchema } from "../../../gen/pbft/v1/pbft_pb.ts"
import { flattenStep } from "../../../src/server/engine/types/directive.ts"
import type { ScriptContext } from "../../../src/testing/internal.ts"
import {
  CHECKPOINT_EVERY,
  dropMessages,
  encodeViewChange,
  type Handler,
  invented,
  oneCall,
  overrideHandlers,
  put,
  runScenario,
  type ScenarioOptions,
  startAfter,
  withContext,
  writer
} from "../../simulation/pbft/byzantine.ts"
import type { Counterexample } from "../bug.ts"
import { trySeeds } from "./runScript.ts"

/** A script fixes the faults, but the seed still determines the order of concurrent messages. */
const SEEDS = 10

const scripted =
  (scenario: ScenarioOptions): Counterexample =>
  () =>
    trySeeds(SEEDS, (seed) => runScenario({ ...scenario, seed }).reason)

const doNothing: Handler = ({ wait }) => wait

/** Leaves the first view before any other node does. */
const leavingEarly: Handler = ({ state, forward }, correct) =>
  state.view === 0 && state.next > 1
    ? [correct(), forward.suspect({ view: 1 }), forward.viewChange({ view: 1 })]
    : correct()

/** Lets only node 3 commit the first view's batches, and hides those batches from node 2. */
const decidedAtNode3 = dropMessages(
  (phase, to, round) =>
    round === 0 &&
    ((phase === "commit" && to !== 3) ||
      (to === 2 && (phase === "prepare" || phase === "prePrepare")))
)

/** Delays phase messages by `ms` on the links that `isSlow` selects. */
const slow =
  (ms: number, isSlow: (from: number, to: number) => boolean) =>
  ({ world: { network, time } }: ScriptContext): void => {
    const send = network.send.bind(network)
    const sendLate: typeof send = (from, to, bytes, kind) => {
      if (kind !== "phase" || !isSlow(from, to)) return send(from, to, bytes, kind)
      time.after(ms, () => send(from, to, bytes, kind))
      return true
    }
    Object.assign(network, { send: sendLate })
  }

const restart = ({ nodes }: ScriptContext, node: number): void => {
  nodes[node - 1]!.crash()
  nodes[node - 1]!.boot()
}

const entry = { key: "x", value: "a" }
/** A put whose timeout outlasts the view changes that the correct protocol needs. */
const patientPut = operation(
  "put",
  entry,
  StateMachine.client(Store, Pbft, { timeout: 30_000 }).put(entry)
)

/** Node 3 receives enough invented requests to leave no capacity for the real call. */
export const noPrepareEcho = scripted({
  node: 4,
  faultyProtocol: overrideHandlers({ tick: ({ forward }) => forward.relay(oneCall) }),
  attack: {
    toMember: ({ phase, to }) => {
      if (phase !== "relay") return undefined
      const relayed = to === 3 ? { number: 1, requests: invented } : oneCall
      return toBinary(RelayedSchema, create(RelayedSchema, relayed))
    }
  },
  clients: [startAfter(1_000, put("x", "a"))],
  isOpen: true,
  limits: { sessionsMax: 128 }
})

/** Node 1 proposes in the first view after nodes 3 and 4 have left it and restarted. */
export const restartResumesOldView = scripted({
  faultyProtocol: overrideHandlers({
    tick: ({ state, forward, persist, setTimer }) =>
      state.suspected === 0
        ? [persist.suspected(1), forward.suspect({ view: 1 }), setTimer("tick", 4_000)]
        : forward.prePrepare({ view: 0, slot: 1, batch: {} }),
    suspect: doNothing,
    onTurnEnd: doNothing
  }),
  attack: {
    toMember: ({ phase, to, body, memory }) => {
      // A retransmitted suspicion would make a restarted node leave the view again.
      if (to === 2 || (phase === "suspect" && memory.has(`${to}`))) return undefined
      memory.set(`${to}`, {})
      return body
    }
  },
  script: (parts) => {
    for (const node of [3, 4]) {
      parts.world.time.after(500, () => parts.world.network.cut(2, node, 5_000))
      parts.world.time.after(2_000, () => restart(parts, node))
    }
  },
  clients: [startAfter(600, patientPut)]
})

/** The primary is silent, and the timer of node 4 never expires, so a quorum needs its echo. */
export const noSuspicionEcho = scripted({
  protocol: overrideHandlers({
    tick: ({ self }, correct) => (self === 4 ? [] : correct())
  }),
  attack: dropMessages(() => true)
})

/** Node 1 presents unsigned certificates for null requests, although node 3 has committed. */
export const unverifiedPreparedCertificate = scripted({
  faultyProtocol: overrideHandlers({ tick: leavingEarly }),
  attack: {
    toMember: (message) => {
      if (message.phase !== "viewChange") return decidedAtNode3.toMember!(message)
      // The longest message comes last in the NewView message, and so wins a tie between views.
      const prepared = Array.from({ length: 2 * CHECKPOINT_EVERY }, (_, at) => ({
        index: at + 1,
        body: toBinary(VoteSchema, create(VoteSchema, { slot: at + 1, digest: NULL_DIGEST }))
      }))
      return encodeViewChange({ view: message.round, prepared })
    }
  },
  script: ({ world }) => world.network.cut(2, 3, 3_000),
  clients: [put("x", "a")]
})

/** Node 4 has executed nothing when node 2 starts a view above node 1's checkpoint. */
export const proposalBelowCheckpoint = scripted({
  node: 2,
  faultyProtocol: overrideHandlers({
    checkpoint: doNothing,
    // Skip the checkpoint at which the new view starts, in order to propose below it.
    newView: withContext(() => ({ adoptCheckpoint: () => [] })),
    tick: ({ state: { view }, lanes: { slots }, forward, setTimer }) => {
      const again = setTimer("tick", 400)
      return slots.applied < CHECKPOINT_EVERY || view > 0
        ? again
        : [again, forward.suspect({ view: 1 })]
    },
    viewChange: ({ votes }, correct) =>
      flattenStep(correct()).filter(({ method }: any) => method !== "newView" || votes.count === 4),
    onTurnEnd: ({ state: { view, active, viewStart }, forward }) =>
      active && view === 1
        ? Array.from({ length: viewStart.stableSlot }, (_, at) =>
            forward.prePrepare({ view, slot: at + 1, batch: {} })
          )
        : []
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
})
