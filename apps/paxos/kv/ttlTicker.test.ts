import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { TestClock } from "effect/testing"
import { Paxos } from "../../../gen/paxos/v1/paxos_quorate.ts"
import { Result_Outcome } from "../../../gen/paxos/v1/store_pb.ts"
import { makeLocalMachine } from "../../../test/support/protocols/localMachine.ts"
import { readStale, SIZE_QUERY, submit } from "./client.ts"
import { putWithTtl } from "./commands.ts"
import { encodeCommand } from "./replicatedStore.ts"
import { observeTtlKeys, runTtlTicker } from "./ttlTicker.ts"

it.effect("runTtlTicker expires a key with a TTL, and makes no calls while there is none", () =>
  Effect.gen(function* () {
    const observed = observeTtlKeys()
    const machine = makeLocalMachine(observed.store)
    let reads = 0
    const read: typeof machine.read = (query) => {
      reads++
      return machine.read(query)
    }
    const withNodes = Effect.provide(
      Paxos.mock({ ...machine, read }, { nodes: 3, faults: "crash" })
    )
    const getSize = Effect.map(withNodes(readStale(SIZE_QUERY)), (it) => it.responses[0]!.size!)
    const hasTtl = () => {
      // A node measures its state every second. Here, a command has that effect.
      machine.submit(encodeCommand(SIZE_QUERY))
      return observed.hasTtl()
    }
    yield* Effect.forkScoped(runTtlTicker(hasTtl, withNodes))
    yield* TestClock.adjust("5 seconds")
    assert.strictEqual(reads, 0)
    const write = withNodes(submit(putWithTtl("a", "", 5)))
    assert.strictEqual((yield* write).outcome, Result_Outcome.OK)
    yield* TestClock.adjust("5 seconds")
    assert.include(yield* getSize, { keys: 1 })
    yield* TestClock.adjust("10 seconds")
    reads = 0
    yield* TestClock.adjust("10 seconds")
    assert.strictEqual(reads, 0)
    assert.include(yield* getSize, { keys: 0, seconds: 6 })
  })
)
