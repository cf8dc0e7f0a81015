/** Runs each consensus protocol end to end, with real sockets, keys and disks. */

import { assert, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import type { GroupConfig, StateMachine } from "quorate"
import { HetPaxos, hetpaxos, makeHetPaxosClient } from "quorate/hetpaxos"
import { makePaxosClient, Paxos, paxos } from "quorate/paxos"
import { makePbftClient, Pbft, pbft } from "quorate/pbft"
import { NodeGroup } from "quorate/platform-node"
import { AmountSchema, SumSchema } from "../../gen/pbft/v1/normal_pb.ts"
import type { Protocol } from "../../src/protocol/protocol.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const counter: StateMachine.StateMachine<{ sum: number }, typeof AmountSchema, typeof SumSchema> = {
  operation: AmountSchema,
  result: SumSchema,
  initial: () => ({ sum: 0 }),
  apply: (state, { amount }) => ({ sum: (state.sum += amount) }),
  read: ({ sum }) => ({ sum })
}

interface Setup<Service, E> {
  readonly protocol: Protocol<any, never>
  readonly size: number
  readonly group: Pick<GroupConfig, "faults" | "learners" | "agree">
  readonly service: Layer.Layer<Service, E, Layer.Success<ReturnType<typeof NodeGroup.layer>>>
  readonly client: {
    readonly submit: (operation: { amount: number }) => Effect.Effect<{ sum: number }, E, Service>
    readonly read: (operation: {}) => Effect.Effect<{ sum: number }, E, Service>
  }
}

/** Writes to a new group, shuts it down, and restarts it from disk without its last replica. */
const writeAndRestart = Effect.fnUntraced(function* <Service>(setup: Setup<Service, unknown>) {
  const group = yield* SocketGroup.effect({
    size: setup.size,
    keys: true,
    durable: true,
    clients: "any",
    ...setup.group
  })
  const { config, ids } = group
  const startReplicas = (members: typeof ids) =>
    Effect.forEach(members, (id) => Effect.promise(() => group.deploy(id, setup.protocol)))
  const connect = Effect.provide(Layer.provide(setup.service, NodeGroup.layer(config)))
  const add = (amount: number) => Effect.map(setup.client.submit({ amount }), ({ sum }) => sum)

  yield* startReplicas(ids)
  assert.deepEqual(yield* connect(Effect.forEach([1, 2, 3], add)), [1, 3, 6])
  for (const id of ids.toReversed()) yield* Effect.promise(() => group.stop(id))

  yield* startReplicas(ids.slice(0, -1))
  assert.strictEqual(yield* connect(add(4)), 10)
  assert.strictEqual((yield* connect(setup.client.read({}))).sum, 10)
})

it.live("Paxos recovers acknowledged writes after a restart with one node down", () => {
  const { submit, read } = makePaxosClient(counter)
  return writeAndRestart({
    protocol: paxos(counter),
    size: 3,
    group: { faults: "crash" },
    service: Paxos.layer,
    client: {
      submit: (operation) => submit(operation, LONG_TIMEOUT),
      read: (operation) => read(operation, LONG_TIMEOUT)
    }
  })
})

it.live("PBFT recovers acknowledged writes after a restart with one node down", () =>
  writeAndRestart({
    protocol: pbft(counter),
    size: 4,
    group: { faults: "byzantine" },
    service: Pbft.layer,
    client: makePbftClient(counter, LONG_TIMEOUT)
  })
)

it.live("Heterogeneous Paxos recovers acknowledged writes after a restart with one node down", () =>
  writeAndRestart({
    protocol: hetpaxos(counter),
    size: 5,
    group: {
      faults: "byzantine",
      learners: {
        bank: { quorum: { needed: 3, of: [1, 2, 3, 4] } },
        customer: { quorum: { needed: 3, of: [2, 3, 4, 5] } }
      },
      agree: [{ learners: ["bank", "customer"], while: { needed: 3, of: [2, 3, 4] } }]
    },
    service: HetPaxos.layer,
    client: makeHetPaxosClient(counter, LONG_TIMEOUT)
  })
)
