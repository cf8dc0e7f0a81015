/** Runs each consensus protocol end to end, with real sockets, keys and disks. */

import { assert, it } from "@effect/vitest"
import { Effect, Layer } from "effect"
import { type GroupConfig, StateMachine } from "quorate"
import { HetPaxos, hetpaxos } from "quorate/hetpaxos"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import { NodeGroup } from "quorate/platform-node"
import { log } from "../../apps/hetpaxos/log.ts"
import { Log } from "../../gen/hetpaxos/v1/log_pb.ts"
import type { Protocol } from "../../src/protocol/protocol.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

interface Setup<Service, E> {
  readonly protocol: Protocol<any, never>
  readonly size: number
  readonly group: Pick<GroupConfig, "faults" | "learners" | "agree">
  readonly service: Layer.Layer<Service, E, Layer.Success<ReturnType<typeof NodeGroup.layer>>>
  readonly consensus: StateMachine.Consensus<Service>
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
  const client = StateMachine.client(Log, setup.consensus, LONG_TIMEOUT)
  const append = (text: string) => Effect.map(client.append({ text }), ({ position }) => position)

  yield* startReplicas(ids)
  assert.deepEqual(yield* connect(Effect.forEach(["a", "b", "c"], append)), [1, 2, 3])
  for (const id of ids.toReversed()) yield* Effect.promise(() => group.stop(id))

  yield* startReplicas(ids.slice(0, -1))
  assert.strictEqual(yield* connect(append("d")), 4)
  assert.strictEqual((yield* connect(client.get({ position: 3 }))).text, "c")
})

it.live("Paxos recovers acknowledged writes after a restart with one node down", () =>
  writeAndRestart({
    protocol: paxos(log),
    size: 3,
    group: { faults: "crash" },
    service: Paxos.layer,
    consensus: Paxos
  })
)

it.live("PBFT recovers acknowledged writes after a restart with one node down", () =>
  writeAndRestart({
    protocol: pbft(log),
    size: 4,
    group: { faults: "byzantine" },
    service: Pbft.layer,
    consensus: Pbft
  })
)

it.live("Heterogeneous Paxos recovers acknowledged writes after a restart with one node down", () =>
  writeAndRestart({
    protocol: hetpaxos(log),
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
    consensus: HetPaxos
  })
)
