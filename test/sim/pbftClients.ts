/** The simulated clients of PBFT's store, and the linearizability check for their history. */
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { Pbft } from "quorate/pbft"
import { linearizable, Models, operation } from "quorate/testing"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import type { Property } from "../../src/testing/internal.ts"
import { makeFailingClient } from "./failingWrites.ts"

/** The simulator's generated clients write another key, because their calls are not recorded. */
const key = "recorded"
const store = StateMachine.client(Store, Pbft)

const put = (value: string) => operation("put", { key, value }, store.put({ key, value }))
const get = operation(
  "get",
  { key },
  Effect.map(store.get({ key }), ({ value = null }) => value)
)

export const pbftClients = [
  Effect.forEach(["a", "b", "c"], (value) => Effect.ignore(Effect.andThen(put(value), get))),
  makeFailingClient((value) => store.put({ key, value }), { put, get })
]

export const isLinearizableMap: Property = ({ operations }) =>
  linearizable(operations, Models.map())
