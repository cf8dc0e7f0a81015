/** Replicates the same state machine with each consensus protocol. */
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import type { StateMachine } from "quorate"
import { hetpaxos, makeHetPaxosClient } from "quorate/hetpaxos"
import { makePaxosClient, paxos } from "quorate/paxos"
import { makePbftClient, pbft } from "quorate/pbft"
import { Simulation } from "quorate/testing"
import { compareAndSet, get, put } from "../../apps/paxos/kv/commands.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { Result_Outcome } from "../../gen/paxos/v1/store_pb.ts"
import { AmountSchema, SumSchema } from "../../gen/pbft/v1/normal_pb.ts"

const sum: StateMachine.StateMachine<{ sum: number }, typeof AmountSchema, typeof SumSchema> = {
  operation: AmountSchema,
  result: SumSchema,
  initial: () => ({ sum: 0 }),
  validate: ({ amount }) => (amount === 7 ? "invalid amount: 7" : undefined),
  apply: (state, { amount }) => ({ sum: (state.sum += amount) }),
  read: ({ sum }) => ({ sum })
}

/** Submits four additions, reads a sum that includes them, and submits an invalid amount. */
const adding = <E, R>({ submit, read }: Calls<E, R>) =>
  Effect.gen(function* () {
    let last = 0
    for (const amount of [1, 2, 3, 4]) {
      const { sum } = yield* submit({ amount })
      assert.isAtLeast(sum, last + amount)
      last = sum
    }
    assert.isAtLeast((yield* read({})).sum, last)
    const refused = yield* Effect.flip(submit({ amount: 7 }))
    assert.match(String(refused), /invalid amount: 7/)
  })
interface Calls<E, R> {
  readonly submit: (it: { amount: number }) => Effect.Effect<{ readonly sum: number }, E, R>
  readonly read: (it: {}) => Effect.Effect<{ readonly sum: number }, E, R>
}

const completionOptions = { runs: 3, mayLag: true } as const

it.effect("Paxos replicates a state machine under crash faults", () => {
  const client = adding(makePaxosClient(sum))
  return Simulation.check(paxos(sum), { ...completionOptions, nodes: 3, clients: [client, client] })
})
it.effect("PBFT replicates a state machine with one Byzantine node", () => {
  const client = adding(makePbftClient(sum))
  const options = { ...completionOptions, nodes: 4, byzantine: 1, clients: [client, client] }
  return Simulation.check(pbft(sum), options)
})
it.effect("Heterogeneous Paxos replicates a state machine with one Byzantine node", () => {
  const client = adding(makeHetPaxosClient(sum))
  const options = { ...completionOptions, nodes: 4, byzantine: 1, clients: [client, client] }
  return Simulation.check(hetpaxos(sum), options)
})

it.effect("PBFT replicates the key-value store from apps/paxos", () => {
  const { submit, read } = makePbftClient(store)
  const client = Effect.gen(function* () {
    yield* submit(put("k", "v"))
    const { outcome } = yield* submit(compareAndSet("k", "v", "w"))
    assert.strictEqual(outcome, Result_Outcome.OK)
    const { responses } = yield* read(get("k"))
    assert.strictEqual(Buffer.from(responses[0]!.items[0]!.value).toString(), "w")
  })
  return Simulation.check(pbft(store), {
    ...completionOptions,
    nodes: 4,
    byzantine: 1,
    clients: [client]
  })
})
