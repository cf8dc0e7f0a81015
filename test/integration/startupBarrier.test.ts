import { assert, it, onTestFinished } from "vitest"
import { Bracha } from "../../examples/reliable-broadcast/bracha.ts"
import { ReplicaObservers } from "../../src/replica/observers.ts"
import { eventually } from "../support/eventually.ts"
import { RealGroup } from "../support/sockets/proxiedGroup.ts"

it("a node rejects a unary client's hello until it has reached a quorum", async () => {
  const group = await RealGroup.open({
    transport: "unary",
    nodes: 4,
    model: "byzantine",
    seed: 1,
    spec: Bracha.spec,
    descriptor: Bracha.descriptor,
    watch: () => new ReplicaObservers({}),
    over: (spec) => spec,
    log: (log) => log,
    synced: setImmediate,
    halted: (id, reason) => assert.fail(`node ${id} halted: ${reason}`)
  })
  onTestFinished(() => group.close())
  await group.start(1)
  const { gateway, binding } = group.running.get(1)!
  const none = new Uint8Array(0)
  const client = {
    ...binding.node.makeHello(),
    node: 0,
    storeId: none,
    clientKey: new Uint8Array(32)
  }
  assert.include(gateway.exchangeHello(client), { code: "not_ready" })
  for (const id of [2, 3]) await group.start(id)
  await eventually(() => "clockMs" in gateway.exchangeHello(client))
})
