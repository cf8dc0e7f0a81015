/** Nodes tick less often while nothing happens. */
import { assert, it, onTestFinished } from "vitest"
import { ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
import { ReplicaObservers } from "../../src/replica/observers.ts"
import { eventually } from "../support/eventually.ts"
import { RealGroup } from "../support/realGroup.ts"

it("nodes rest although their leader shows that it is alive, until one is away", async () => {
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
  const resting = () => [...group.running.values()].map(({ binding }) => binding.isIdle)
  for (const id of group.ids) await group.start(id)
  await eventually(() => assert.deepEqual(resting(), [true, true, true]))
  await group.kill(3)
  // Ticks dial it again.
  await eventually(() => assert.deepEqual(resting(), [false, false]))
  // The broken link alone would wake them only for a moment.
  for (const { binding } of group.running.values())
    await eventually(() => assert.isFalse(binding.node.core.engine.isIdle))
})
