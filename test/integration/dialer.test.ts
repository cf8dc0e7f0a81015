import { once } from "node:events"
import type { AddressInfo, Socket } from "node:net"
import { createServer } from "node:tls"
import { Code, createClient } from "@connectrpc/connect"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { Cluster } from "../../gen/quorate/v1/cluster_pb.ts"
import { deriveKeys } from "../../src/platform-node/cluster/sharedSecret.ts"
import { ClientSessions } from "../../src/platform-node/http2/clientSessions.ts"
import { makeRpcTransport } from "../../src/platform-node/http2/controlTransport.ts"
import { makeTlsServerOptions } from "../../src/platform-node/http2/tls.ts"
import { PATHS, readSource } from "../repository/sources.ts"

const shared = deriveKeys("0123456789abcdef0123456789abcdef")
const HTTP1_RESPONSE = "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"

/** Calls a TLS server that negotiates HTTP/2 and then leaves the socket to the test. */
const callMisbehavingServer = async () => {
  const server = createServer({ ...makeTlsServerOptions({ shared }, 60_000), allowHalfOpen: true })
  await once(server.listen(0, "127.0.0.1"), "listening")
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  const abort = new AbortController()
  const client = createClient(Cluster, makeRpcTransport(address, { shared: shared[0] }))
  const failure = client.change({}, { signal: abort.signal }).catch((error) => error)
  const [socket] = (await once(server, "secureConnection")) as [Socket]
  socket.on("error", () => {}).resume()
  onTestFinished(() => {
    socket.destroy()
    server.close()
  })
  return { client, socket, abort, failure }
}

// An unhandled error event fails the test run.
describe("makeRpcTransport", () => {
  it("rejects the call if the server responds with HTTP/1", async () => {
    const { socket, failure } = await callMisbehavingServer()
    socket.end(HTTP1_RESPONSE)
    expect(await failure).toMatchObject({ code: Code.Unavailable })
  })

  it("does not keep the connection open for a call that was aborted before it began", async () => {
    const { client, abort, failure } = await callMisbehavingServer()
    // Spy on `close` instead of waiting for the socket to close, which a timeout would also cause.
    using close = vi.spyOn(ClientSessions.prototype, "close")
    const late = client.change({}, { signal: AbortSignal.abort() })
    await expect(late).rejects.toMatchObject({ code: Code.Canceled })
    abort.abort()
    await failure
    expect(close).toHaveBeenCalledOnce()
  })

  it("closes the connection of an aborted call and survives a later protocol error", async () => {
    const { socket, abort, failure } = await callMisbehavingServer()
    const closed = new Promise((resolve) => socket.once("end", resolve).once("close", resolve))
    abort.abort()
    expect(await failure).toMatchObject({ code: Code.Canceled })
    socket.write(HTTP1_RESPONSE)
    await closed
  })
})

describe("src and apps", () => {
  const matching = (pattern: RegExp) =>
    PATHS.filter(
      (path) =>
        /^(src|apps|cli|bench\/harness)\/.*(?<!\.test)\.ts$/.test(path) &&
        pattern.test(readSource(path).text)
    )
  const HTTP2 = "src/platform-node/http2"

  it("open sockets only in dialer.ts, and HTTP/2 sessions only in clientSessions.ts", () => {
    const dials = /import \{[^}]*\b(connect|createConnection|request|get)\b[^}]*\} from "node:/
    expect(matching(dials)).toEqual([`${HTTP2}/clientSessions.ts`, `${HTTP2}/dialer.ts`])
  })

  it("create Connect transports only with makeDialOptions", () => {
    // The pattern skips doc comments, whose examples create the user's own transports.
    const transports = matching(/^(?! *\*).*\bcreate(Connect|Grpc|GrpcWeb)Transport\(/m)
    expect(transports.filter((path) => !/\bmakeDialOptions\(/.test(readSource(path).text))).toEqual(
      []
    )
    expect(transports).toContain(`${HTTP2}/controlTransport.ts`)
  })
})
