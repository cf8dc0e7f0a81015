/** Checks in simulation that a client that watches the store sees each change exactly once. */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { Simulation } from "quorate/testing"
import { put } from "../../../apps/paxos/kv/commands.ts"
import { ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { definition, read } from "../../../apps/paxos/kv/store.ts"
import { paxos } from "../../../apps/paxos/protocol.ts"
import { Store } from "../../../gen/paxos/v1/store_pb.ts"
import { isLinearizableStore, submit, watcher } from "../../sim/storeClients.ts"
import { scaleSeeds } from "../../support/seeds.ts"

const writer = Effect.forEach([1, 2, 3, 4, 5, 6, 7, 8, 9], (i) => submit(put("seen", `${i}`)))
const options = { nodes: 3, clients: [writer, writer, watcher, watcher] }

it.effect("a watch delivers every change exactly once under faults", () =>
  Simulation.check(
    ReplicatedStore,
    { ...options, runs: scaleSeeds(8), faults: { clientCrash: false } },
    isLinearizableStore
  )
)

it.effect("the simulator detects a store that does not flag a truncated response", () =>
  Effect.gen(function* () {
    const query: typeof read = (state, command, by) => {
      const result = read(state, command, by)
      for (const one of result?.responses ?? []) one.more = false
      return result
    }
    const check = Simulation.check(
      paxos(StateMachine.make(Store, { ...definition, reads: { query } })),
      { nodes: 3, clients: [writer, watcher], runs: 20, faults: "none" },
      isLinearizableStore
    )
    const { message } = yield* Effect.flip(check)
    // The client may instead wait indefinitely for a change that it missed.
    assert.match(message, /not linearizable|never finished/)
  })
)
