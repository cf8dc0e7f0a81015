/** Idle nodes tick less often. */
import { assert, it, onTestFinished } from "vitest"
import { ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
import { ReplicaObservers } from "../../src/replica/observers.ts"
import { eventually } from "../support/eventually.ts"
import { RealGroup } from "../support/sockets/proxiedGroup.ts"

it("nodes become idle despite leader heartbeats, and wake when a peer fails", async () => {
  const group = await RealGroup.open({
    transport: "tcp",
    nodes: 3,
    model: "crash",
    spec: ReplicatedStore.spec,
    descriptor: Paxos.descriptor,
    seed: 1,
    watch: () => new ReplicaObservers({}),
    over: (spec) => spec,
    log: (log) => log,
    synced: (done) => setImmediate(done),
    halted: (_, reason) => assert.fail(reason)
  })
  onTestFinished(() => group.close())
  const idleFlags = () => [...group.running.values()].map(({ binding }) => binding.isIdle)
  for (const id of group.ids) await group.start(id)
  await eventually(() => assert.deepEqual(idleFlags(), [true, true, true]))
  await group.kill(3)
  // The remaining nodes need ticks to redial node 3.
  await eventually(() => assert.deepEqual(idleFlags(), [false, false]))
  // The broken link would wake the nodes only briefly, so check that the engines stay active.
  for (const { binding } of group.running.values())
    await eventually(() => assert.isFalse(binding.node.core.engine.isIdle))
})
