import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import { Simulation } from "quorate/testing"
import { store } from "../../apps/pbft/store.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"

/** Two items with this value fit within the limit. */
const value = "x".repeat(400)
const limits = { stateBytesMax: 1_000 }

const fillAndFree = <Self>(consensus: StateMachine.Consensus<Self>) =>
  Effect.gen(function* () {
    const client = StateMachine.client(Store, consensus)
    for (const key of ["a", "b", "b"]) yield* client.put({ key, value })
    const failure = yield* Effect.flip(client.put({ key: "c", value }))
    assert.match(failure.message, /state is full: the write would grow it to 1227 bytes/)
    yield* client.delete({ key: "a" })
    yield* client.put({ key: "c", value })
  }).pipe(Effect.orDie)

it.effect("Paxos rejects an operation that exceeds stateBytesMax until space is freed", () =>
  Simulation.check(paxos(store), {
    nodes: 3,
    runs: 1,
    faults: "none",
    limits,
    clients: [fillAndFree(Paxos)]
  })
)

it.effect("PBFT rejects an operation that exceeds stateBytesMax until space is freed", () =>
  Simulation.check(pbft(store), {
    nodes: 4,
    byzantine: 0,
    runs: 1,
    faults: "none",
    limits,
    clients: [fillAndFree(Pbft)]
  })
)
