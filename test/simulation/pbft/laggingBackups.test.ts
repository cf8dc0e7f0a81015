import * as Effect from "effect/Effect"
import { expect, it } from "vitest"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { store } from "../../../apps/pbft/store.ts"
import { LIMITS } from "../../../src/base/limits.ts"
import type { ScriptContext } from "../../../src/testing/internal.ts"
import {
  expectView,
  type Handler,
  overrideHandlers,
  put,
  runScenario,
  startAfter
} from "./byzantine.ts"

const ATTACK_MS = 4_000

it("PBFT replaces a primary that censors a call while it keeps two backups behind", () => {
  let isAttacking = true
  // It proposes only empty batches, which make checkpoints frequent.
  const onTurnEnd: Handler = ({ state, lanes: { slots }, clock, forward }, correct) => {
    if (!isAttacking || state.view > 0) return correct()
    const hasRoom = state.next <= Math.min(slots.applied + 4, slots.last)
    const batch = { timeMs: clock.nowMs }
    return hasRoom ? forward.prePrepare({ view: 0, slot: state.next, batch }) : []
  }
  const protocol = pbft(store)
  const faultyProtocol = overrideHandlers({ onTurnEnd, tick: () => [] }, protocol)
  // Node 4 lacks the batches, and node 3 then lacks a quorum of commits.
  const isWithheld = (phase: string, to: number) =>
    isAttacking && (phase === "commit" ? to >= 3 : phase === "prePrepare" && to === 4)
  const script = ({ world, nodes }: ScriptContext) => {
    for (const node of nodes) node.limitDiskLatency(2)
    world.time.after(ATTACK_MS, () => void (isAttacking = false))
  }
  const expectAttack = Effect.sync(() => expect(isAttacking).toBe(true))
  const { reason } = runScenario({
    protocol,
    faultyProtocol,
    attack: { toMember: ({ phase, to, body }) => (isWithheld(phase, to) ? undefined : body) },
    clients: [startAfter(1_000, Effect.all([put("x", "a"), expectAttack, expectView(1)]))],
    limits: LIMITS,
    roundTripMs: 4,
    scriptMs: ATTACK_MS,
    script
  })
  expect(reason).toBeUndefined()
})
