/** Connections terminate after `close`, even if the remote side neither reads nor closes. */
import { createServer } from "node:http2"
import type { AddressInfo } from "node:net"
import { expect, it, onTestFinished } from "vitest"
import { LIMITS } from "../../src/base/limits.ts"
import type { Connection } from "../../src/base/ports.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import { openUnaryChannel } from "../../src/platform-node/http2/unaryClient.ts"
import { FaultProxy } from "../../tools/lib/faultProxy.ts"
import { makeHello } from "../support/harnesses/link.ts"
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

it("a unary channel redials when the node never responds to its hello", async () => {
  const server = createServer()
  server.on("stream", (stream) => stream.on("error", () => {}))
  await new Promise<void>((done) => server.listen(0, "127.0.0.1", done))
  const { port } = server.address() as AddressInfo
  const downs: Array<string> = []
  await new Promise<void>((twice) => {
    const channel = openUnaryChannel({
      address: `127.0.0.1:${port}`,
      hello: makeHello(0),
      limits: { ...LIMITS, helloTimeoutMs: 800, redialMsMax: 100 },
      check: () => undefined,
      methodName: () => undefined,
      onUp: () => {},
      onDown: (why) => {
        if (downs.push(why) === 2) twice()
      },
      onReply: () => {}
    })
    onTestFinished(() => {
      channel.close()
      server.close()
    })
  })
  const silent = "timed out after 800 ms waiting for the node's hello"
  expect(downs).toEqual([silent, silent])
})
