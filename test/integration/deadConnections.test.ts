import { expect, it, onTestFinished } from "vitest"
import { LIMITS } from "../../src/base/limits.ts"
import type { Connection } from "../../src/base/ports.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import { FaultProxy } from "../../tools/lib/faultProxy.ts"
import { ConnectionRecorder, findFreeAddress, listen } from "../support/network/connections.ts"

const LARGE = new Uint8Array(1_000_000)

it("a closed connection terminates on both sides even if its data is never read", async () => {
  const transport = makeConnectTransport({ ...LIMITS, shutdownMs: 100 })
  const at = await findFreeAddress()
  const [near, far] = [new ConnectionRecorder(), new ConnectionRecorder()]
  let accepted: Connection | undefined
  await listen(transport, at, (connection) => {
    accepted = connection
    connection.send({ frame: Uint8Array.of(2) })
    return far.events
  })
  const proxy = await FaultProxy.open({ target: at })
  onTestFinished(() => proxy.close())
  const dialled = transport.dial(proxy.address, near.events)
  dialled.send({ frame: Uint8Array.of(1) })
  await near.until(() => near.packets.length === 1)
  await far.until(() => far.packets.length === 1)
  proxy.pause()
  for (const connection of [dialled, accepted!]) {
    connection.markAuthenticated()
    for (let i = 0; i < 8; i++) connection.send({ frame: LARGE })
    connection.close()
  }
  await Promise.all([near, far].map((side) => side.until(() => side.closes.length > 0)))
  expect([near, far].map(({ closes }) => closes)).toEqual([["closed locally"], ["closed locally"]])
})
