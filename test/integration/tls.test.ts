/** TLS in the transport: both ends report failures, and neither waits indefinitely. */
import { createSecureServer } from "node:http2"
import { connect as connectSocket, createServer, type Server, Socket } from "node:net"
import {
  type ConnectionOptions,
  connect as connectTls,
  createServer as createTlsServer,
  type TlsOptions
} from "node:tls"
import { Effect } from "effect"
import { assert, describe, it, onTestFinished, vi } from "vitest"
import { LIMITS } from "../../src/base/limits.ts"
import {
  makeConnectTransport,
  type TransportOptions
} from "../../src/platform-node/http2/connectTransport.ts"
import type { DialTls, ListenTls } from "../../src/platform-node/http2/tls.ts"
import { eventually } from "../support/eventually.ts"
import {
  getTestCertificate,
  makeAuthority,
  makeTransportTls
} from "../support/network/certificates.ts"
import {
  ConnectionRecorder,
  findFreeAddress,
  makeHostServices
} from "../support/network/connections.ts"

const other = makeAuthority()
const { authority, certificate } = getTestCertificate()
const KNOWN: DialTls = { ca: authority.pem }

/** Listens with `tls`. Returns the address and the protocol errors that the listener reports. */
const listening = async (tls: ListenTls | undefined, limits = LIMITS) => {
  const at = await findFreeAddress()
  const reported: Array<string> = []
  const remotes: Array<string> = []
  const transport = makeConnectTransport(limits, { listen: tls })
  const waiting: Array<() => void> = []
  const listener = await Effect.runPromise(
    transport.listen(at, {
      ...makeHostServices(() => new ConnectionRecorder().events),
      onProtocolError: (remote, what) => {
        remotes.push(remote)
        reported.push(what)
        for (const resolve of waiting.splice(0)) resolve()
      }
    })
  )
  onTestFinished(() => Effect.runPromise(listener.close))
  const garbage = async (): Promise<string> => {
    while (reported.length === 0) await new Promise<void>((resolve) => waiting.push(resolve))
    return reported[0]!
  }
  return { at, garbage, remotes }
}

type Dialling = TransportOptions["dial"]
/** Dials `at` and returns the reason that the connection failed. */
const failure = async (at: string, tls: Dialling, limits = LIMITS): Promise<string> => {
  const near = new ConnectionRecorder()
  makeConnectTransport(limits, { dial: tls }).dial(at, near.events)
  await near.until(() => near.closes.length > 0)
  return near.closes[0]!
}

const serve = async (server: Server): Promise<string> => {
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve))
  onTestFinished(() => void server.close())
  const at = server.address()
  assert(typeof at === "object" && at !== null)
  return `127.0.0.1:${at.port}`
}

describe("a TLS dialer", () => {
  const refusals: ReadonlyArray<[string, ListenTls, DialTls, RegExp]> = [
    ["an unknown CA", certificate.pem, {}, /issued by an unknown CA.*tls\.ca/],
    ["a different CA", certificate.pem, { ca: other.pem }, /issued by an unknown CA/],
    [
      "a host name mismatch",
      authority.issue(["node.example"]).pem,
      KNOWN,
      /certificate is valid for DNS:node\.example, not 127\.0\.0\.1; .* serverName/
    ],
    [
      "a server name mismatch",
      certificate.pem,
      { ...KNOWN, serverName: "node.example" },
      /for .*DNS:localhost, not node\.example/
    ],
    [
      "a mismatch of a server name that is an IP address",
      certificate.pem,
      { ...KNOWN, serverName: "10.0.0.1" },
      /DNS:localhost, not 10\.0\.0\.1/
    ],
    ["an expired certificate", authority.issue(undefined, -1).pem, KNOWN, /has expired; renew it/],
    [
      "a missing client certificate",
      { ...certificate.pem, clientCa: authority.pem },
      KNOWN,
      /the server requires a client certificate; .*tls\.cert/
    ],
    [
      "a rejected client certificate",
      { ...certificate.pem, clientCa: authority.pem },
      { ...KNOWN, ...other.issue().pem },
      /after the TLS handshake; it may have rejected the client certificate/
    ]
  ]
  it.each(refusals)("reports %s", async (_, listen, dial, expected) => {
    const { at } = await listening(listen)
    assert.match(await failure(`https://${at}`, dial), expected)
  })

  it("reports a server that does not use TLS", async () => {
    const { at } = await listening(undefined)
    assert.match(await failure(`https://${at}`, KNOWN), /does not use TLS; remove "tls"/)
  })

  it("reports a server that requires TLS when it dials without TLS", async () => {
    const { at } = await listening(certificate.pem)
    assert.match(await failure(at, undefined), /before the HTTP\/2 handshake; .*"tls": true/)
  })

  const servers: ReadonlyArray<[string, TlsOptions, RegExp]> = [
    [
      "no HTTP/2 support, with ALPN",
      { ALPNProtocols: ["http/1.1"] },
      /TLS but not HTTP\/2; enable "h2"/
    ],
    ["no HTTP/2 support, without ALPN", {}, /TLS but not HTTP\/2; enable "h2"/],
    [
      "no TLS 1.3 support",
      { ALPNProtocols: ["h2"], maxVersion: "TLSv1.2" },
      /does not support TLS 1\.3/
    ]
  ]
  it.each(servers)("reports a server with %s", async (_, options, expected) => {
    const at = await serve(createTlsServer({ ...certificate.pem, ...options }, () => {}))
    assert.match(await failure(`https://${at}`, KNOWN), expected)
  })

  it("reports a reset after the handshake as a possibly rejected certificate", async () => {
    const server = createTlsServer({ ...certificate.pem, ALPNProtocols: ["h2"] })
    server.on("connection", (socket) => {
      server.once("secureConnection", () => void socket.resetAndDestroy())
    })
    const at = await serve(server)
    assert.match(await failure(`https://${at}`, KNOWN), /TLS handshake; it may have rejected/)
  })

  it("times out if the server stalls at any stage of the handshake", async () => {
    const limits = { ...LIMITS, helloTimeoutMs: 50 }
    const silent = await serve(createServer((socket) => void socket.resume()))
    const tls = createTlsServer({ ...certificate.pem, ALPNProtocols: ["h2"] })
    for (const at of [silent, `https://${silent}`, `https://${await serve(tls)}`]) {
      assert.match(await failure(at, KNOWN, limits), /HTTP\/2 handshake timed out after 50 ms/)
    }
  })
})

describe("a listener", () => {
  const refusals: ReadonlyArray<[string, DialTls, RegExp]> = [
    ["no certificate", KNOWN, /did not present a certificate; configure a client certificate/],
    [
      "an expired certificate",
      { ...KNOWN, ...authority.issue(undefined, -1).pem },
      /expired; renew it/
    ],
    [
      "a certificate from a different CA",
      { ...KNOWN, ...other.issue().pem },
      /unknown CA.*clientCa/
    ]
  ]
  it.each(refusals)("reports a rejected client certificate: %s", async (_, dial, expected) => {
    const { at, garbage, remotes } = await listening(makeTransportTls().listen)
    await failure(`https://${at}`, dial)
    assert.match(await garbage(), expected)
    assert.match(remotes[0]!, /^127\.0\.0\.1:\d+$/)
  })

  it("reports a configuration hint when a peer connects without TLS", async () => {
    const { at, garbage } = await listening(certificate.pem)
    await failure(at, undefined)
    assert.match(await garbage(), /did not use TLS; set "tls": true in its group .*QUORATE_SECRET/)
  })

  it("reports a configuration hint when a peer uses TLS unexpectedly", async () => {
    const { at, garbage } = await listening(undefined)
    await failure(`https://${at}`, KNOWN)
    assert.match(await garbage(), /did not send an HTTP\/2 preface; .* listenTls on this node/)
  })

  it("reports a peer that does not support TLS 1.3 or HTTP", async () => {
    const cases: ReadonlyArray<[ConnectionOptions, RegExp]> = [
      [{ maxVersion: "TLSv1.2", ALPNProtocols: ["h2"] }, /does not support TLS 1\.3/],
      [{ ALPNProtocols: ["imap"] }, /offered neither HTTP\/2 nor HTTP\/1\.1/]
    ]
    for (const [options, expected] of cases) {
      const { at, garbage } = await listening(certificate.pem)
      const port = Number(at.split(":")[1])
      const socket = connectTls({ port, host: "127.0.0.1", ca: authority.pem, ...options })
      onTestFinished(() => void socket.destroy())
      socket.on("error", () => {})
      assert.match(await garbage(), expected)
    }
  })
})

it("a listener uses a renewed certificate and CA for new connections", async () => {
  const tls = { ...certificate.pem, clientCa: authority.pem }
  const { at } = await listening(tls)
  const knowsOther = { ca: other.pem }
  assert.match(await failure(`https://${at}`, knowsOther), /issued by an unknown CA/)
  Object.assign(tls, other.issue().pem, { clientCa: other.pem })
  assert.match(await failure(`https://${at}`, KNOWN), /issued by an unknown CA/)
  assert.match(await failure(`https://${at}`, knowsOther), /requires a client certificate/)
  const old = { ...knowsOther, ...certificate.pem }
  assert.match(await failure(`https://${at}`, old), /TLS handshake; it may have rejected/)
})

describe("a listener closes a connection that stalls", () => {
  const limits = { ...LIMITS, helloTimeoutMs: 50 }
  it.each([
    ["before TLS", certificate.pem],
    ["before HTTP/2", undefined]
  ])("%s", async (_, tls) => {
    const { at } = await listening(tls, limits)
    const socket = connectSocket(Number(at.split(":")[1]), "127.0.0.1")
    socket.on("error", () => {}).resume()
    await new Promise<void>((resolve) => socket.once("close", () => resolve()))
  })

  it("after TLS", async () => {
    const { at } = await listening(certificate.pem, limits)
    const port = Number(at.split(":")[1])
    const socket = connectTls({ port, ca: authority.pem, ALPNProtocols: ["h2"] })
    socket.on("error", () => {}).resume()
    await new Promise<void>((resolve) => socket.once("close", () => resolve()))
  })
})

it("a dialer reports the HTTP status that a third-party TLS server returns", async () => {
  const server = createSecureServer(certificate.pem, (_, response) => {
    response.writeHead(503)
    response.end()
  })
  const at = await serve(server)
  assert.match(await failure(`https://${at}`, KNOWN), /a proxy returned HTTP status 503/)
})

it.each([false, true])("a listener probes a connection of any protocol (TLS: %s)", async (tls) => {
  const probe = vi.spyOn(Socket.prototype, "setKeepAlive")
  onTestFinished(() => probe.mockRestore())
  const { at } = await listening(tls ? certificate.pem : undefined)
  const socket = connectSocket(Number(at.split(":")[1]), "127.0.0.1")
  onTestFinished(() => void socket.destroy())
  await eventually(() => probe.mock.calls.length > 0)
  assert.deepStrictEqual(probe.mock.calls, [[true, 20_000]])
})
