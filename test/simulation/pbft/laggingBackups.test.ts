import * as Effect from "effect/Effect"
import { expect, it } from "vitest"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { store } from "../../../apps/pbft/store.ts"
import { LIMITS } from "../../../src/base/limits.ts"
import type { ScriptContext } from "../../../src/testing/internal.ts"
import { decodeMessage, encodeMessage } from "../../../src/wire/envelope.ts"
import { getMethodId, type PhaseMessage } from "../../../src/wire/messages/message.ts"
import {
  expectView,
  type Handler,
  overrideHandlers,
  put,
  runScenario,
  startAfter
} from "./byzantine.ts"

const ATTACK_MS = 4_000
const PRE_PREPARE = getMethodId("pbft.v1.Pbft/PrePrepare")

/** Delivers one of node 1's pre-prepares to node 4 per interval. Other messages do not wait. */
const throttleProposals = ({ world: { time, network } }: ScriptContext, intervalMs: number) => {
  const send = network.send.bind(network)
  const held: Array<PhaseMessage> = []
  let sequence = 0
  const release = (message: PhaseMessage) =>
    send(1, 4, encodeMessage({ ...message, sequence: ++sequence }), message.kind)
  network.send = (from, to, bytes, kind) => {
    if (from !== 1 || to !== 4) return send(from, to, bytes, kind)
    const options = { bodyBytesMax: LIMITS.bodyBytesMax, copy: true }
    const message = decodeMessage(bytes, 0, bytes.length, options)
    if (message?.kind !== "phase") return send(from, to, bytes, kind)
    if (message.method !== PRE_PREPARE) return release(message)
    held.push(message)
    return true
  }
  for (let atMs = intervalMs; atMs < ATTACK_MS; atMs += intervalMs)
    time.after(atMs, () => held.splice(0, 1).forEach(release))
}

it.each([
  ["no proposals", Number.POSITIVE_INFINITY],
  ["one proposal per tick", 220]
])("PBFT replaces a primary that censors a call, and sends a backup %s", (_, intervalMs) => {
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
  const isWithheld = (phase: string, to: number) => isAttacking && phase === "commit" && to >= 3
  const script = (context: ScriptContext) => {
    const { world, nodes } = context
    throttleProposals(context, intervalMs)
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
