/** Replicates the same state machine with each consensus protocol. */
import { Code, ConnectError } from "@connectrpc/connect"
import { assert, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { HetPaxos, hetpaxos } from "quorate/hetpaxos"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import { Simulation } from "quorate/testing"
import { compareAndSet, get, put } from "../../apps/paxos/kv/commands.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { Result_Outcome, Store } from "../../gen/paxos/v1/store_pb.ts"
import { NewPayments } from "../sim/payments.ts"

const sum = StateMachine.make(NewPayments, {
  initial: () => ({ sum: 0 }),
  writes: {
    pay: (state, { amount }) => {
      if (amount === 7) throw new ConnectError("invalid amount: 7", Code.InvalidArgument)
      return { amount: (state.sum += amount) }
    }
  },
  reads: { getSum: ({ sum }) => ({ amount: sum }) }
})

/** Submits four additions, reads a sum that includes them, and submits an invalid amount. */
const adding = <Self>(consensus: StateMachine.Consensus<Self>) =>
  Effect.gen(function* () {
    const { pay, getSum } = StateMachine.client(NewPayments, consensus)
    let last = 0
    for (const amount of [1, 2, 3, 4]) {
      const { amount: sum } = yield* pay({ amount })
      assert.isAtLeast(sum, last + amount)
      last = sum
    }
    assert.isAtLeast((yield* getSum({})).amount, last)
    const refused = yield* Effect.flip(pay({ amount: 7 }))
    assert.match(String(refused), /invalid amount: 7/)
  })

const completionOptions = { runs: 3, mayLag: true } as const

it.effect("Paxos replicates a state machine under crash faults", () => {
  const client = adding(Paxos)
  return Simulation.check(paxos(sum), { ...completionOptions, nodes: 3, clients: [client, client] })
})
it.effect("PBFT replicates a state machine with one Byzantine node", () => {
  const client = adding(Pbft)
  const options = { ...completionOptions, nodes: 4, byzantine: 1, clients: [client, client] }
  return Simulation.check(pbft(sum), options)
})
it.effect("Heterogeneous Paxos replicates a state machine with one Byzantine node", () => {
  const client = adding(HetPaxos)
  const options = { ...completionOptions, nodes: 4, byzantine: 1, clients: [client, client] }
  return Simulation.check(hetpaxos(sum), options)
})

it.effect("PBFT replicates the key-value store from apps/paxos", () => {
  const { execute, query } = StateMachine.client(Store, Pbft)
  const client = Effect.gen(function* () {
    yield* execute(put("k", "v"))
    const { outcome } = yield* execute(compareAndSet("k", "v", "w"))
    assert.strictEqual(outcome, Result_Outcome.OK)
    const { responses } = yield* query(get("k"))
    assert.strictEqual(Buffer.from(responses[0]!.items[0]!.value).toString(), "w")
  })
  return Simulation.check(pbft(store), {
    ...completionOptions,
    nodes: 4,
    byzantine: 1,
    clients: [client]
  })
})
