import type { MessageInitShape } from "@bufbuild/protobuf"
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { Replication } from "quorate/consensus"
import { makePaxosClient, paxos } from "quorate/paxos"
import { makePbftClient, pbft } from "quorate/pbft"
import { Simulation } from "quorate/testing"
import { store } from "../../apps/pbft/store.ts"
import type { StoreOperationSchema } from "../../gen/pbft/v1/applications_pb.ts"

type Submit<R> = (
  operation: MessageInitShape<typeof StoreOperationSchema>
) => Effect.Effect<unknown, Error, R>

/** Returns a put of 400 bytes. Two such items fit within the limit. */
const put = (key: string) =>
  ({ operation: { case: "put", value: { key, value: "x".repeat(400) } } }) as const
const limits = { stateBytesMax: 1_000 }

const fillAndFree = <R>(submit: Submit<R>) =>
  Effect.gen(function* () {
    for (const key of ["a", "b", "b"]) yield* submit(put(key))
    const failure = yield* Effect.flip(submit(put("c")))
    assert.match(failure.message, /state is full: the write would grow it to 1251 bytes/)
    yield* submit({ operation: { case: "delete", value: "a" } })
    yield* submit(put("c"))
  }).pipe(Effect.orDie)

it.effect("Paxos rejects an operation that exceeds stateBytesMax until space is freed", () =>
  Simulation.check(paxos(store), {
    nodes: 3,
    runs: 1,
    faults: "none",
    limits,
    clients: [fillAndFree(makePaxosClient(store).submit)]
  })
)

it.effect("PBFT rejects an operation that exceeds stateBytesMax until space is freed", () =>
  Simulation.check(pbft(store), {
    nodes: 4,
    byzantine: 0,
    runs: 1,
    faults: "none",
    limits,
    clients: [fillAndFree(makePbftClient(store).submit)]
  })
)

it("Replication.toSpec rejects an application that defines growth without size", () => {
  const { size: _, ...unsized } = store
  assert.throws(() => Replication.toSpec(unsized), /"growth" requires "size"/)
})
