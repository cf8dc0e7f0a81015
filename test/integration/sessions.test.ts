/** The limits that a node applies to HTTP/2 sessions. */
import { once } from "node:events"
import { type ClientHttp2Session, connect } from "node:http2"
import { connect as connectSocket } from "node:net"
import { Effect } from "effect"
import { assert, it, onTestFinished } from "vitest"
import { LIMITS, type Limits } from "../../src/base/limits.ts"
import type { Connection } from "../../src/base/ports.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import { makeTransportTls } from "../support/network/certificates.ts"
import {
  ConnectionRecorder,
  findFreeAddress,
  makeHostServices
} from "../support/network/connections.ts"

it.each([
  ["without TLS", {}],
  ["with TLS", { listen: makeTransportTls().listen }]
])("a node does not report a TCP health check as a protocol error, %s", async (_, tls) => {
  const at = await findFreeAddress()
  const reported: Array<string> = []
  const listener = await Effect.runPromise(
    makeConnectTransport(LIMITS, tls).listen(at, {
      ...makeHostServices(() => new ConnectionRecorder().events),
      onProtocolError: (remote) => void reported.push(remote)
    })
  )
  for (let i = 0; i < 3; i++) {
    const socket = connectSocket(Number(at.split(":")[1]), "127.0.0.1")
    await once(socket, "connect")
    socket.end()
    socket.resume()
    await once(socket, "close")
  }
  await Effect.runPromise(listener.close)
  assert.deepEqual(reported, [])
})

const session = async (
  change: Partial<Limits> = {},
  onAccept?: (connection: Connection) => void
): Promise<ClientHttp2Session> => {
  const at = await findFreeAddress()
  const transport = makeConnectTransport({ ...LIMITS, ...change })
  const listener = await Effect.runPromise(
    transport.listen(
      at,
      makeHostServices((connection) => {
        onAccept?.(connection)
        return new ConnectionRecorder().events
      })
    )
  )
  onTestFinished(() => Effect.runPromise(listener.close))
  const opened = connect(`http://${at}`)
  onTestFinished(() => opened.destroy())
  opened.on("error", () => {})
  return opened
}

const link = (over: ClientHttp2Session, headers: Record<string, string> = {}) => {
  const stream = over.request({
    ":method": "POST",
    ":path": "/quorate.v1.Peer/Link",
    "content-type": "application/connect+proto",
    ...headers
  })
  stream.on("error", () => {})
  return stream
}

/** Returns the response status, or the error code if the stream was reset. */
const readResponse = (stream: ReturnType<typeof link>): Promise<string> =>
  new Promise((resolve) => {
    stream.once("response", (headers) => resolve(`status ${headers[":status"]}`))
    stream.once("close", () => resolve(`reset ${stream.rstCode}`))
  })

it("a node advertises its HTTP/2 limits and enforces the header size limit", async () => {
  const over = await session()
  const settings = await new Promise<ClientHttp2Session["remoteSettings"]>((resolve) =>
    over.once("remoteSettings", resolve)
  )
  assert.strictEqual(settings.maxConcurrentStreams, 1024)
  assert.strictEqual(settings.maxHeaderListSize, 16_384)
  assert.strictEqual(
    await readResponse(link(over, { "x-padding": "a".repeat(12_000) })),
    "status 200"
  )
  assert.notStrictEqual(
    await readResponse(link(over, { "x-padding": "a".repeat(40_000) })),
    "status 200"
  )
})

it("a node closes an idle session that has no streams", async () => {
  const over = await session({ connectionIdleMsMax: 50 })
  await new Promise<void>((resolve) => over.once("close", () => resolve()))
})

it("a node sends GOAWAY on an idle session but keeps its open stream", async () => {
  const over = await session({ connectionIdleMsMax: 50 })
  const stream = link(over)
  assert.strictEqual(await readResponse(stream), "status 200")
  const code = await new Promise<number>((resolve) => over.once("goaway", resolve))
  assert.strictEqual(code, 0)
  assert.isFalse(stream.closed)
})

it("a node closes an idle session after its established link has ended", async () => {
  const over = await session({ connectionIdleMsMax: 200 }, (it) => it.markAuthenticated())
  const stream = link(over)
  assert.strictEqual(await readResponse(stream), "status 200")
  stream.resume().close()
  await once(over, "close")
})
