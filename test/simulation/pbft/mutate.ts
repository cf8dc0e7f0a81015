/** Helpers for mutation tests that inject bugs into PBFT while one node is Byzantine. */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { expect, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { type Attack, ModelChecker } from "quorate/testing"
import type { ReplicaDecorator } from "#internal/testing"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { store } from "../../../apps/pbft/store.ts"
import { startTimer } from "../../../apps/pbft/viewTimer.ts"
import { ViewChangeMessageSchema } from "../../../gen/pbft/v1/pbft_pb.ts"
import type { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import { withWindow } from "../../../tools/sim/protocols.ts"
import { BYZANTINE_PRIMARY } from "../../../tools/sim/smallGroups.ts"
import {
  ColludingClient,
  type Handler,
  type Handlers,
  overrideHandlers,
  runScenario,
  type ScenarioOptions
} from "./byzantine.ts"

/** A model-checked group with two puts. No node is Byzantine, so any majority is a quorum. */
interface SmallGroup extends ModelChecker.Options<Pbft> {
  /** The length of the shortest counterexample. */
  readonly steps: number
  /** The window size. With a window of two, every slot has a checkpoint. */
  readonly slots?: number
}

/** An injected bug, either in the handlers or in the node that runs them. */
export interface Mutant extends ScenarioOptions {
  /** Matches the expected failure. */
  readonly expectedFailure: RegExp
  readonly handlers?: Handlers
  readonly mutant?: ReplicaDecorator
  /** A group in which the model checker must also find the bug. */
  readonly small?: SmallGroup
}

/** Matches a failure in which conflicting batches were decided, on two nodes or on one. */
export const DISAGREEMENT = /agreement|conflicting commands were decided/
export const STALLED = /^liveness: an operation did not complete/

export const SEEDS = Array.from({ length: 50 }, (_, at) => at + 1)

/** Tests that each bug makes some run fail, and that the same run passes without the bug. */
export const testMutants = (bugs: { readonly [name: string]: Mutant }): void => {
  it.each(Object.entries(bugs))(
    "detects %s",
    (_, { expectedFailure, handlers, mutant, small, ...tried }) => {
      const found = SEEDS.find((seed) => {
        const { reason = "" } = runScenario({ ...tried, seed }, handlers, mutant)
        return expectedFailure.test(reason) && runScenario({ ...tried, seed }).reason === undefined
      })
      expect(found).toBeDefined()
    }
  )
  const searched = Object.entries(bugs).flatMap(([name, { handlers, small }]) =>
    small === undefined ? [] : [{ name, handlers, ...small }]
  )
  it.effect.each(searched)("model checking detects $name", ({ handlers, steps, slots, ...group }) =>
    Effect.gen(function* () {
      const { spec } = overrideHandlers(handlers ?? {}, overrideHandlers(impatient, pbft(store)))
      const mutant = { ...pbft(store), spec: slots === undefined ? spec : withWindow(spec, slots) }
      const options = {
        byzantine: [],
        calls: BYZANTINE_PRIMARY.calls,
        cpuSecondsMax: 300,
        ...group
      }
      const found = yield* Effect.flip(ModelChecker.check(mutant, options, () => ({ holds: true })))
      expect(found.trace, found.message).toHaveLength(steps)
    })
  )
}

/** Runs the original handler with some context fields overridden. */
export const withContext =
  (change: (context: any) => object): Handler =>
  (context, _, handler) =>
    handler({ ...context, ...change(context) })

/** Makes a node leave its view at the first tick. Agreement must not depend on the timeout. */
const impatient: Handlers = {
  tick: withContext(({ state }) => ({
    state: {
      ...state,
      timer: { ...startTimer(state.view, state.active), waited: 1, lastCall: 1_000 }
    }
  }))
}

/** Runs the original handler with a quorum of f + 1. */
export const twoOfFour: Handler = Object.assign(
  withContext(({ system }) => ({ system: { ...system, quorum: system.oneCorrect } })),
  { quorum: "oneCorrect" as const }
)
export const doNothing: Handler = ({ wait }) => wait

/** Drops the selected messages, and strips all certificates from the node's view changes. */
export const dropMessages = (isLost: (phase: string, to: number) => boolean): Attack.Attack => ({
  toMember: ({ phase, to, body }) => {
    if (isLost(phase, to)) return undefined
    if (phase !== "viewChange") return body
    const { view } = fromBinary(ViewChangeMessageSchema, body)
    return toBinary(ViewChangeMessageSchema, create(ViewChangeMessageSchema, { view }))
  }
})

export const client = new ColludingClient()
/** A relay message for the primary, containing a call that only some nodes know. */
export const oneCall = {
  number: 1,
  requests: [client.put(client.session(0), 1, "y", "")]
}
