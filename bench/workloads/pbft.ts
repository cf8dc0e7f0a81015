/** Puts to the PBFT ledger's store. */
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { defineSystem } from "quorate/bench"
import { ATTACKS } from "../../apps/pbft/cli/attacks.ts"
import { Pbft, pbft as protocol } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { makeValue } from "./makeValue.ts"

const KEYS = 1000
/** Calls must outlast a view change. */
const LONG_TIMEOUT = { timeout: 30_000 }

export const makePbft = (options: { readonly tickMs?: number } = {}) =>
  defineSystem({
    service: Pbft,
    protocol: protocol(store, options),
    attack: ATTACKS["equivocate"]!,
    call: ({ payloadBytes }) => {
      const value = makeValue(payloadBytes)
      const { put } = StateMachine.client(Store, Pbft, LONG_TIMEOUT)
      let last = 0
      return Effect.suspend(() => put({ key: `key-${++last % KEYS}`, value }))
    }
  })
