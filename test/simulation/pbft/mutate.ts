/** Plants bugs into PBFT, while one of the nodes is Byzantine. */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { expect, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { type Attack, type Decorate, Exhaustive } from "quorate/testing"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { store } from "../../../apps/pbft/store.ts"
import { startTimer } from "../../../apps/pbft/viewTimer.ts"
import { ChangeSchema } from "../../../gen/pbft/v1/pbft_pb.ts"
import type { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import { withSlots } from "../../../tools/sim/protocols.ts"
import { PRIMARY_LIES } from "../../../tools/sim/smallGroups.ts"
import {
  Accomplice,
  evil,
  type Handler,
  type Handlers,
  type Scripted,
  tryOut
} from "./byzantine.ts"

/** Two clients put a value. Nobody lies, so any majority is a quorum. */
interface SmallGroup extends Exhaustive.Options<Pbft> {
  /** The shortest order that breaks something has so many events. */
  readonly steps: number
  /** Slots that are open at once. With two of them each slot has a checkpoint. */
  readonly slots?: number
}

/** The bug is in the handlers, or in the node around them. */
export interface Bug extends Scripted {
  /** How the failure begins. */
  readonly sign: RegExp
  readonly handlers?: Handlers
  readonly planted?: Decorate
  /** Every order of messages is tried in this group, which finds the bug too. */
  readonly small?: SmallGroup
}

/** Two correct nodes decided different batches, or one of them did. */
export const DIFFERENT = /agreement|two commands were decided/
export const STOPPED = /^this operation has no answer/

export const SEEDS = Array.from({ length: 50 }, (_, at) => at + 1)

/** Tests that some run fails because of the bug, and passes without it. */
export const findsAll = (bugs: { readonly [name: string]: Bug }): void => {
  it.each(Object.entries(bugs))("finds %s", (_, { sign, handlers, planted, small, ...tried }) => {
    const found = SEEDS.find((seed) => {
      const { why = "" } = tryOut({ ...tried, seed }, handlers, planted)
      return sign.test(why) && tryOut({ ...tried, seed }).why === undefined
    })
    expect(found).toBeDefined()
  })
  const searched = Object.entries(bugs).flatMap(([name, { handlers, small }]) =>
    small === undefined ? [] : [{ name, handlers, ...small }]
  )
  it.effect.each(searched)("finds in every order: $name", ({ handlers, steps, slots, ...group }) =>
    Effect.gen(function* () {
      const { spec } = evil(handlers ?? {}, evil(impatient, pbft(store)))
      const planted = { ...pbft(store), spec: slots === undefined ? spec : withSlots(spec, slots) }
      const options = { byzantine: [], calls: PRIMARY_LIES.calls, seconds: 300, ...group }
      const found = yield* Effect.flip(Exhaustive.check(planted, options, () => ({ holds: true })))
      expect(found.schedule, found.message).toHaveLength(steps)
    })
  )
}

/** Runs the correct handler in another context. */
export const seeing =
  (change: (context: any) => object): Handler =>
  (context, _, handler) =>
    handler({ ...context, ...change(context) })

/** A node leaves its view at its first look: how long it waits must not matter to agreement. */
const impatient: Handlers = {
  look: seeing(({ state }) => ({
    state: {
      ...state,
      timer: { ...startTimer(state.view, state.active), waited: 1, lastCall: 1_000 }
    }
  }))
}

/** The correct handler, with a quorum of f + 1. */
export const twoOfFour: Handler = Object.assign(
  seeing(({ system }) => ({ system: { ...system, quorum: system.oneCorrect } })),
  { quorum: "oneCorrect" as const }
)
export const nothing: Handler = ({ wait }) => wait

/** Loses these messages, and shows nothing that was prepared. */
export const losing = (isLost: (phase: string, to: number) => boolean): Attack.Attack => ({
  toMember: ({ phase, to, body }) => {
    if (isLost(phase, to)) return undefined
    if (phase !== "viewChange") return body
    const { view } = fromBinary(ChangeSchema, body)
    return toBinary(ChangeSchema, create(ChangeSchema, { view }))
  }
})

export const client = new Accomplice()
/** A message to the primary, with a call of which only some nodes know. */
export const oneCall = {
  number: 1,
  requests: [client.put(client.session(0), 1, "y", "")]
}
