/** Idle nodes tick less often. */

import { assert, it } from "vitest"
import { ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { eventually } from "../support/eventually.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"
import { SHORT_TIMEOUTS } from "../support/sockets/testNetwork.ts"

it("nodes become idle despite leader heartbeats, and wake when a peer fails", async () => {
  const group = await SocketGroup.make({ network: "tcp", durable: true, limits: SHORT_TIMEOUTS })
  const idleFlags = () => [...group.running.values()].map(({ runtime }) => runtime.isIdle)
  for (const id of group.ids) await group.start(id, ReplicatedStore)
  await eventually(() => assert.deepEqual(idleFlags(), [true, true, true]))
  await group.kill(3)
  // The remaining nodes need ticks to redial node 3.
  await eventually(() => assert.deepEqual(idleFlags(), [false, false]))
  // The broken link would wake the nodes only briefly, so check that the engines stay active.
  for (const { runtime } of group.running.values())
    await eventually(() => assert.isFalse(runtime.node.engine.isIdle))
})
