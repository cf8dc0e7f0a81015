import { assert, it } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { eventually } from "../support/eventually.ts"
import { BYZANTINE } from "../support/groupFiles.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"
import { SHORT_TIMEOUTS } from "../support/sockets/testNetwork.ts"

it("a node rejects clients until it has reached a quorum", async () => {
  const group = await SocketGroup.make({ ...BYZANTINE, durable: true, limits: SHORT_TIMEOUTS })
  await group.start(1, Bracha)
  const { node } = group.running.get(1)!.runtime
  assert.include(node.endpoint.notReadyReason, { code: "not_ready" })
  for (const id of [2, 3]) await group.start(id, Bracha)
  await eventually(() => node.endpoint.notReadyReason === undefined)
})
