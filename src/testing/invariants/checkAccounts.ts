/**
 * Checks that each client's account equals what a node's tables hold for that client. A missing
 * refund would fill the account forever, and a missing charge would leave memory unbounded.
 */

import { MEMORY_KINDS, type MemoryKind, OVERHEAD } from "../../base/memory.ts"
import { getHandlerBytes } from "../../server/engine/calls/effects.ts"
import { getCallBytes, getReplyBytes } from "../../server/engine/calls/sessions.ts"
import type { EngineState } from "../../server/engine/engineState.ts"
import { divideCharges } from "../../server/engine/voting/loggedVotes.ts"

type Holding = readonly [client: string, kind: MemoryKind, bytes: number]

/**
 * Describes the first account that differs from the engine's tables, if there is one.
 * @param inHost the kinds of which the host may hold more, such as the items of open streams
 */
export const findWrongAccount = (
  state: EngineState,
  inHost: ReadonlyArray<MemoryKind> = []
): string | undefined => {
  const holdings = Map.groupBy(listHoldings(state), ([client]) => client)
  for (const client of new Set([...holdings.keys(), ...state.memory.listClients()])) {
    for (const kind of MEMORY_KINDS) {
      let held = 0
      for (const [, of, bytes] of holdings.get(client) ?? []) if (of === kind) held += bytes
      const charged = state.memory.getHeld(client, kind)
      if (charged < held || (charged > held && !inHost.includes(kind)))
        return `client "${client}" is charged ${charged} bytes for ${kind}, but holds ${held}`
    }
  }
  return undefined
}

function* listHoldings(state: EngineState): Iterable<Holding> {
  const { sessions, effects, pendingEffects } = state
  for (const session of sessions.all()) {
    for (const [, reply] of session.replies)
      yield [session.account, "replies", getReplyBytes(reply)]
    yield [session.account, "calls", OVERHEAD.record * session.excessRecords]
    for (const { client, memoryKind, bytes } of session.calls())
      yield [client, memoryKind, getCallBytes(bytes, memoryKind)]
    for (const instance of session.open.values()) {
      const { payer, tentative } = instance
      yield [payer, "calls", sessions.instanceBytes + (tentative?.body.length ?? 0)]
      for (const { body } of instance.sentMessages()) yield [payer, "calls", 2 * body.length]
    }
  }
  for (const invocation of effects.byToken.values()) {
    const { call, client = "" } = invocation
    yield [call?.client ?? client, "handlers", getHandlerBytes(invocation)]
  }
  for (const { entry } of pendingEffects.byCall.values())
    yield [entry.client, "effects", OVERHEAD.effect + divideCharges(state, entry).clientBytes]
}
