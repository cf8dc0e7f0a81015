/** The node's port as standard clients see it: HTTP versions, encodings, deadlines and shutdown. */
import { once } from "node:events"
import { connect as connectHttp2, constants, type OutgoingHttpHeaders } from "node:http2"
import { connect } from "node:net"
import { gzipSync } from "node:zlib"
import { create, createFileRegistry } from "@bufbuild/protobuf"
import * as wkt from "@bufbuild/protobuf/wkt"
import { Code, type ConnectError, createClient } from "@connectrpc/connect"
import { compressionGzip, createConnectTransport } from "@connectrpc/connect-node"
import { Effect, Stream } from "effect"
import { Service } from "quorate"
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest"
import { LIMITS, type Limits } from "../../src/base/limits.ts"
import { METADATA_BYTES_MAX } from "../../src/base/metadata.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import type { ListenTls } from "../../src/platform-node/http2/tls.ts"
import type { UnaryCall } from "../../src/runtime/transport/Transport.ts"
import { eventually } from "../support/eventually.ts"
import { Feed as FeedDescriptor } from "../support/golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { getTestCertificate } from "../support/network/certificates.ts"
import { findFreeAddress, makeHostServices } from "../support/network/connections.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

/** `service Boxes { rpc Box(StringValue) returns (Any); }` */
const boxes = createFileRegistry(
  create(wkt.FileDescriptorProtoSchema, {
    name: "boxes.proto",
    syntax: "proto3",
    dependency: ["google/protobuf/wrappers.proto", "google/protobuf/any.proto"],
    service: [
      {
        name: "Boxes",
        method: [
          {
            name: "Box",
            inputType: ".google.protobuf.StringValue",
            outputType: ".google.protobuf.Any"
          }
        ]
      }
    ]
  }),
  (name) =>
    [wkt.file_google_protobuf_wrappers, wkt.file_google_protobuf_any].find(
      ({ proto }) => proto.name === name
    )
).getService("Boxes")!
type BoxesMethods = { readonly box: Service.Unary<wkt.StringValue, wkt.Any> }
class Boxes extends Service.make<Boxes, BoxesMethods, object>()(boxes) {}

/** Starts a node. Calls for the topic "held" wait for `release`, and streams after one event. */
const startNode = async (limits: Partial<Limits> = {}, autoClose = true) => {
  const group = await SocketGroup.make({ size: 1, f: 0, network: "http2", limits, autoClose })
  const [started, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const hold = Effect.promise(() => {
    started.resolve()
    return released.promise
  })
  const events = () =>
    Stream.concat(Stream.make({ number: 1 }), Stream.fromEffect(Effect.as(hold, { number: 2 })))
  const feed = Feed.protocol({
    total: ({ message, metadata, reply }) =>
      Effect.as(
        message.name === "held" ? hold : Effect.void,
        reply({ number: message.name.length, text: Object.keys(metadata).join() })
      ),
    follow: events,
    watch: events
  })
  const box = Boxes.protocol({
    box: ({ message, reply }) => reply(wkt.anyPack(wkt.StringValueSchema, message))
  })
  await group.run(1, group.node(1, feed, box))
  return { group, address: group.address(1), started: started.promise, release: released.resolve }
}

const VERSIONS = ["1.1", "2"] as const
const makeClient = (address: string, httpVersion: "1.1" | "2", options: object = {}) =>
  createClient(
    FeedDescriptor,
    createConnectTransport({ baseUrl: `http://${address}`, httpVersion, ...options })
  )
const readAll = async (items: AsyncIterable<unknown>): Promise<void> => {
  for await (const _ of items);
}
const getCode = (call: Promise<unknown>) =>
  call.then(
    () => "ok",
    (error: ConnectError) => Code[error.code]
  )

/** Makes an HTTP/2 request without a client library, which would enforce the deadline itself. */
const requestHttp2 = async (address: string, headers: OutgoingHttpHeaders, body: Uint8Array) => {
  const session = connectHttp2(`http://${address}`)
  onTestFinished(() => session.destroy())
  const stream = session.request({ ":method": "POST", ...headers }).end(body)
  const received: OutgoingHttpHeaders = {}
  for (const event of ["response", "trailers"])
    stream.on(event, (it) => Object.assign(received, it))
  await once(stream.resume(), "close")
  return received
}
const GRPC = { "content-type": "application/grpc", te: "trailers" }
const EMPTY_MESSAGE = new Uint8Array(5)

const TOTAL = "/feed.v1.Feed/Total"
const formatRequest = (headers: Record<string, string> = {}, path = TOTAL, body = "{}"): string => {
  const all = {
    host: "127.0.0.1",
    "content-type": "application/json",
    "content-length": body.length,
    ...headers
  }
  const lines = Object.entries(all).map(([name, value]) => `${name}: ${value}\r\n`)
  return `POST ${path} HTTP/1.1\r\n${lines.join("")}\r\n${body}`
}
/** Opens a socket. `closed` resolves with everything that the node has sent. */
const openSocket = (address: string, text: string) => {
  const socket = connect(Number(address.split(":")[1]), "127.0.0.1").setNoDelay()
  onTestFinished(() => void socket.destroy())
  let received = ""
  socket.on("error", () => {}).on("data", (chunk) => (received += chunk))
  socket.write(text)
  const closed = new Promise<string>((resolve) => socket.on("close", () => resolve(received)))
  return { socket, closed }
}
const CLOSE = { connection: "close" }

describe("a node's port", () => {
  let node: Awaited<ReturnType<typeof startNode>>
  beforeAll(async () => {
    node = await startNode({}, false)
  })
  afterAll(() => node.group.close())
  const post = (path: string, body: string | Uint8Array, headers: object = {}) =>
    fetch(`http://${node.address}${path}`, {
      method: "POST",
      headers: { "content-type": "application/json", ...headers },
      body: body as string
    })
  const getStatus = async (headers: Record<string, string>, path?: string) => {
    const { closed } = openSocket(node.address, formatRequest({ ...headers, ...CLOSE }, path))
    return Number((await closed).split(" ")[1])
  }

  it("serves fetch over HTTP/1.1, and encodes an Any as JSON", async () => {
    expect(await (await post("/Boxes/Box", '"a"')).json()).toEqual({
      "@type": "type.googleapis.com/google.protobuf.StringValue",
      value: "a"
    })
  })

  it("recognizes HTTP/1.1 when the first byte arrives alone", async () => {
    const { socket, closed } = openSocket(node.address, "P")
    // The node has read that byte by the time it has answered a later connection.
    expect(await getStatus({})).toBe(200)
    socket.write(formatRequest(CLOSE).slice(1))
    expect(await closed).toMatch(/^HTTP\/1.1 200/)
  })

  it.each([
    ["a rebound domain", { host: "evil.example:7001" }, 421],
    ["localhost", { host: "localhost:7001" }, 200],
    ["an invalid port", { host: "localhost:99999" }, 400],
    ["a page's origin", { origin: "https://evil.example" }, 403],
    ["an opaque origin", { origin: "null" }, 403],
    ["a cross-site fetch", { "sec-fetch-site": "cross-site" }, 403],
    ["a page on another local port", { "sec-fetch-site": "same-site" }, 403],
    ["a form's content type", { "content-type": "text/plain" }, 415],
    ["a member's link ID", { "quorate-link": "00".repeat(16) }, 505]
  ])("answers an HTTP/1.1 request with %s", async (_, headers, status) => {
    expect(await getStatus(headers)).toBe(status)
  })

  it("rejects a link over HTTP/1.1", async () => {
    expect(await getStatus({}, "/quorate.v1.Peer/Link")).toBe(505)
  })

  it("answers a few pipelined requests, and drops a connection that sends many", async () => {
    const pipeline = (count: number) =>
      openSocket(node.address, formatRequest().repeat(count - 1) + formatRequest(CLOSE)).closed
    expect((await pipeline(3)).match(/HTTP\/1.1 200/g)).toHaveLength(3)
    expect(await pipeline(100)).toBe("")
  })

  it.each(VERSIONS)("accepts gzip over HTTP/%s", async (version) => {
    const client = makeClient(node.address, version, { sendCompression: compressionGzip })
    expect(await client.total({ name: "a".repeat(9_000) })).toMatchObject({ number: 9_000 })
  })

  it("limits the size of a request after decompression", async () => {
    const bomb = gzipSync(`{${" ".repeat(2 * LIMITS.batchBytesMax)}}`)
    const response = await post(TOTAL, bomb, { "content-encoding": "gzip" })
    expect(await response.json()).toMatchObject({ code: "resource_exhausted" })
  })

  it("does not log requests that their clients abandon", async () => {
    const logged = vi.spyOn(console, "error")
    onTestFinished(() => logged.mockRestore())
    const streamType = { "content-type": "application/connect+proto" }
    const follow = formatRequest(streamType, "/feed.v1.Feed/Follow", "\0".repeat(5))
    for (const text of [follow, follow.slice(0, -1), formatRequest().slice(0, -1)]) {
      for (const close of ["destroy", "resetAndDestroy"] as const) {
        const { socket } = openSocket(node.address, text)
        expect(await getStatus({})).toBe(200)
        socket[close]()
      }
    }
    expect(await getStatus({})).toBe(200)
    expect(logged).not.toHaveBeenCalled()
  })

  it("does not log a response whose client resets it with an HTTP/2 error", async () => {
    const logged = vi.spyOn(console, "error")
    onTestFinished(() => logged.mockRestore())
    const session = connectHttp2(`http://${node.address}`, { settings: { initialWindowSize: 0 } })
    onTestFinished(() => session.destroy())
    const headers = { ":method": "POST", ":path": "/Boxes/Box", "content-type": "application/json" }
    const stream = session.request(headers).on("error", () => {})
    await once(stream.end(JSON.stringify("x".repeat(500_000))), "response")
    stream.close(constants.NGHTTP2_INTERNAL_ERROR)
    await new Promise((resolve) => session.ping(resolve))
    expect(await getStatus({})).toBe(200)
    expect(logged).not.toHaveBeenCalled()
  })

  it.each(VERSIONS)("passes only application headers over HTTP/%s", async (version) => {
    const headers = { "accept-language": "de", "trace-id": "1", tracestate: "a=b", cookie: "c" }
    const { text } = await makeClient(node.address, version).total({}, { headers })
    expect(text).toBe("accept-language,trace-id")
  })

  it.each(VERSIONS)("fails a call whose headers are too large over HTTP/%s", async (version) => {
    const client = makeClient(node.address, version)
    const headers = { large: "a".repeat(METADATA_BYTES_MAX) }
    expect(await getCode(client.total({}, { headers }))).toBe("ResourceExhausted")
    expect(await getCode(readAll(client.follow({}, { headers })))).toBe("ResourceExhausted")
  })

  it("reports headers that exceed the HTTP/1.1 parser's limit with the same code", async () => {
    const response = await post(TOTAL, "{}", { large: "a".repeat(17_000) })
    expect(await response.json()).toMatchObject({ code: "resource_exhausted" })
  })

  it("accepts timeouts that are longer than a timer allows", async () => {
    const warn = vi.spyOn(process, "emitWarning")
    onTestFinished(() => warn.mockRestore())
    expect((await post(TOTAL, "{}", { "connect-timeout-ms": "9999999999" })).status).toBe(200)
    const headers = { ":path": TOTAL, ...GRPC, "grpc-timeout": "99999999H" }
    expect((await requestHttp2(node.address, headers, EMPTY_MESSAGE))["grpc-status"]).toBe("0")
    expect(warn).not.toHaveBeenCalled()
  })

  it("ends a stream with deadline_exceeded when its deadline expires", async () => {
    const headers = { ":path": "/feed.v1.Feed/Follow", ...GRPC, "grpc-timeout": "50m" }
    const response = await requestHttp2(node.address, headers, EMPTY_MESSAGE)
    expect(response["grpc-status"]).toBe(`${Code.DeadlineExceeded}`)
  })
})

describe.each(VERSIONS)("a node that shuts down during calls over HTTP/%s", (version) => {
  const CALLS = {
    call: (address: string) => makeClient(address, version).total({ name: "held" }),
    stream: (address: string) => readAll(makeClient(address, version).follow({}))
  }
  const KINDS = ["call", "stream"] as const

  it.each(KINDS)("lets a %s finish, but rejects new calls", async (kind) => {
    const { group, address, started, release } = await startNode({ shutdownMs: 60_000 })
    const code = getCode(CALLS[kind](address))
    await started
    const stopped = group.stop(1)
    expect(await getCode(makeClient(address, version).total({}))).toBe("Unavailable")
    release()
    expect(await code).toBe("ok")
    await stopped
  })

  it.each(KINDS)("fails a %s with unavailable after shutdownMs", async (kind) => {
    const { group, address, started } = await startNode({ shutdownMs: 200 })
    const failure = CALLS[kind](address).catch((error) => error)
    await started
    await group.stop(1)
    expect(await failure).toMatchObject({ code: Code.Unavailable })
    expect((await failure).rawMessage).toContain("node is shutting down")
  })
})

describe("the HTTP/1.1 listener", () => {
  /** Listens with a host that records its calls, and answers those without a `hold` header. */
  const listen = async (limits: Partial<Limits>, tls?: ListenTls) => {
    const address = await findFreeAddress()
    const [calls, problems]: [Array<UnaryCall>, Array<string>] = [[], []]
    const canceled = Promise.withResolvers<void>()
    const listener = await Effect.runPromise(
      makeConnectTransport({ ...LIMITS, ...limits }, { listen: tls }).listen(address, {
        ...makeHostServices(() => expect.unreachable()),
        services: [FeedDescriptor],
        getAddresses: () => ["https://node1.example:7001"],
        onProtocolError: (_, problem) => problems.push(problem),
        unary: (call, done) => {
          calls.push(call)
          if (call.metadata === undefined) done({ body: new Uint8Array() })
          return () => canceled.resolve()
        }
      })
    )
    onTestFinished(() => Effect.runPromise(listener.close))
    return { address, calls, problems, canceled: canceled.promise }
  }

  it("cancels a call when its client disconnects", async () => {
    const { address, calls, canceled } = await listen({})
    const { socket } = openSocket(address, formatRequest({ hold: "yes" }))
    await eventually(() => calls.length === 1)
    socket.destroy()
    await canceled
  })

  it.each([TOTAL, "/grpc.health.v1.Health/Check"])(
    "decompresses little for %s if standard clients are not allowed",
    async (path) => {
      const { address } = await listen({})
      const response = await fetch(`http://${address}${path}`, {
        method: "POST",
        headers: { "content-type": "application/json", "content-encoding": "gzip" },
        body: gzipSync(`{${" ".repeat(5_000)}}`)
      })
      expect(await response.json()).toMatchObject({ code: "resource_exhausted" })
    }
  )

  it("accepts a host name from the group file, and applies the address's quota", async () => {
    const { address, calls } = await listen({})
    await openSocket(address, formatRequest({ host: "node1.example:7001", ...CLOSE })).closed
    expect(calls).toMatchObject([{ address: "127.0.0.1" }])
  })

  it("serves any host name over TLS", async () => {
    const { authority, certificate } = getTestCertificate()
    const { address } = await listen({}, certificate.pem)
    const nodeOptions = { ca: authority.pem, checkServerIdentity: () => undefined }
    const client = makeClient(address, "1.1", { baseUrl: `https://${address}`, nodeOptions })
    expect(await getCode(client.total({}, { headers: { host: "api.example" } }))).toBe("ok")
  })

  it.each(["P", "POST / HTTP/1.1\r\nhost: "])("drops a client that stalls at %j", async (text) => {
    const { address, problems } = await listen({ helloTimeoutMs: 50 })
    await openSocket(address, text).closed
    expect(problems).toEqual(["timed out waiting for a request"])
  })

  it("closes a connection that does not complete its next request's headers", async () => {
    const { address } = await listen({ connectionIdleMsMax: 50 })
    const { socket, closed } = openSocket(address, `${formatRequest()}POST / HTTP/1.1\r\na: `)
    await eventually(() => {
      socket.write("a")
      return socket.destroyed
    })
    expect(await closed).toMatch(/^HTTP\/1.1 200/)
  })

  it.each([{ requestsArrivingMax: 1 }, { requestsArrivingBytesMax: 1_500 }])(
    "drops the oldest incomplete request at %o",
    async (limits) => {
      const { address } = await listen(limits)
      const partial = formatRequest(CLOSE, TOTAL, `{${" ".repeat(999)}}`).slice(0, -1)
      const clients = [openSocket(address, partial), openSocket(address, partial)]
      await Promise.race(clients.map(({ closed }) => closed))
      const survivor = clients.find(({ socket }) => !socket.destroyed)!
      survivor.socket.write("}")
      expect(await survivor.closed).toMatch(/^HTTP\/1.1 200/)
    }
  )
})
