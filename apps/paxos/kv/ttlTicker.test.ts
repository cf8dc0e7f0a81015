import { create } from "@bufbuild/protobuf"
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { TestClock } from "effect/testing"
import { Replication } from "quorate/consensus"
import { submit } from "../../../apps/paxos/kv/client.ts"
import { putWithTtl } from "../../../apps/paxos/kv/commands.ts"
import { store } from "../../../apps/paxos/kv/store.ts"
import { observeTtlKeys, runTtlTicker } from "../../../apps/paxos/kv/ttlTicker.ts"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { Result_Outcome } from "../../../gen/paxos/v1/store_pb.ts"
import { CommandSchema } from "../../../gen/quorate/v1/application_pb.ts"
import { LIMITS } from "../../../src/base/limits.ts"
import { initialState, type State } from "./state.ts"

const { apply, read } = Replication.toSpec(store)

/** Mocks three nodes that share one store. */
const mockNodes = (state: State, onRead: () => void) =>
  Paxos.mock(
    {
      submit: ({ content }) =>
        apply(state, create(CommandSchema, { content }), {
          call: undefined,
          stateBytesMax: LIMITS.stateBytesMax
        }),
      read: (query) => {
        onRead()
        return read(state, query)!
      }
    },
    { nodes: 3, faults: "crash" }
  )

it.effect("runTtlTicker expires a key with a TTL, and makes no calls while there is none", () =>
  Effect.gen(function* () {
    const state = initialState()
    let reads = 0
    const nodes = mockNodes(state, () => reads++)
    const observed = observeTtlKeys()
    const hasTtl = () => {
      observed.store.size(state)
      return observed.hasTtl()
    }
    yield* Effect.forkScoped(runTtlTicker(hasTtl, Effect.provide(nodes)))
    yield* TestClock.adjust("5 seconds")
    assert.strictEqual(reads, 0)
    const write = submit(putWithTtl("a", "", 5)).pipe(Effect.provide(nodes))
    assert.strictEqual((yield* write).outcome, Result_Outcome.OK)
    yield* TestClock.adjust("5 seconds")
    assert.strictEqual(state.items.size, 1)
    yield* TestClock.adjust("10 seconds")
    reads = 0
    yield* TestClock.adjust("10 seconds")
    assert.deepEqual([state.items.size, state.seconds, reads], [0, 6, 0])
  })
)
