/** P8: A caller without a key costs a node little memory and little CPU time. */
import { once } from "node:events"
import { type ClientHttp2Stream, connect, constants, type Settings } from "node:http2"
import { connect as connectTcp } from "node:net"
import { gzipSync } from "node:zlib"
import type { DescService } from "@bufbuild/protobuf"
import { ListValueSchema, MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt"
import { Effect } from "effect"
import { describe, expect, it, onTestFinished } from "vitest"
import { DECODING_LIMITS, LIMITS, type Limits } from "../../src/base/limits.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import { splitHostPort } from "../../src/platform-node/http2/http2Sessions.ts"
import { makeUnaryError } from "../../src/runtime/transport/Transport.ts"
import { encodePacket } from "../../src/wire/frame.ts"
import { eventually } from "../support/eventually.ts"
import {
  ConnectionRecorder,
  findFreeAddress,
  makeHostServices
} from "../support/network/connections.ts"
import { Kv, makeKv } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const CHECK = "/grpc.health.v1.Health/Check"
const REFLECT = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"
const [SERVED, REJECTED] = ["/kv.v1.Kv/Plain", "/kv.v1.Kv/Put"]
const GRPC = { "content-type": "application/grpc" }
const NEVER_READS = { initialWindowSize: 0 }
const RESET = constants.NGHTTP2_ENHANCE_YOUR_CALM

const listen = async (change: Partial<Limits> = {}, service: DescService = Kv.descriptor) => {
  const at = await findFreeAddress()
  const recorder = new ConnectionRecorder()
  const listener = await Effect.runPromise(
    makeConnectTransport({ ...LIMITS, shutdownMs: 50, ...change }).listen(at, {
      ...makeHostServices(() => recorder.events),
      services: [service],
      reflectedServices: [service],
      checkUnary: (method) =>
        `/${method}` === REJECTED ? makeUnaryError("unauthenticated", "no key") : undefined,
      unary: (_, done) => {
        done({ body: Uint8Array.of(10, 1, 97) })
        return () => {}
      }
    })
  )
  onTestFinished(() => Effect.runPromise(listener.close))
  return { at, recorder }
}

/** Opens a connection, and returns a function that starts a request on it. */
const open = (at: string, settings: Settings = {}) => {
  const session = connect(`http://${at}`, { settings }).on("error", () => {})
  onTestFinished(() => session.destroy())
  return (path: string, headers: object = {}) =>
    session
      .request({
        ":method": "POST",
        ":path": path,
        "content-type": "application/proto",
        ...headers
      })
      .on("error", () => {})
}
const readText = async (stream: ClientHttp2Stream) => (await stream.toArray()).join("")
const getResetCode = (stream: ClientHttp2Stream) =>
  new Promise((resolve) => stream.resume().once("close", () => resolve(stream.rstCode)))
const envelope = (message: Uint8Array) => {
  const bytes = Buffer.concat([Buffer.alloc(5), message])
  bytes.writeUInt32BE(message.length, 1)
  return bytes
}
/** Encodes a message with one short string field. */
const field = (number: number, text: string) =>
  Buffer.from([(number << 3) | 2, text.length, ...Buffer.from(text)])

describe("a node of a closed group", () => {
  it("rejects a call in each protocol before the caller sends a body", async () => {
    const group = await SocketGroup.make({ keys: true, security: "encrypted", clients: [] })
    await group.run(1, group.node(1, makeKv()))
    const request = open(group.address(1))
    const [unary] = await once(request(SERVED), "response")
    expect(unary["quorate-code"]).toBe("unauthenticated")
    const [trailers] = await once(request(SERVED, GRPC).resume(), "trailers")
    expect(trailers["grpc-status"]).toBe("16")

    const socket = connectTcp(splitHostPort(group.address(1))).on("error", () => {})
    onTestFinished(() => void socket.destroy())
    const headers = "host: localhost\r\ncontent-type: application/proto\r\ncontent-length: 9"
    socket.write(`POST ${SERVED} HTTP/1.1\r\n${headers}\r\n\r\n`)
    expect(String(await once(socket, "data"))).toMatch(/^HTTP\/1.1 401/)
  })
})

describe("health and reflection", () => {
  it("reject a large request without decoding it", async () => {
    const { at } = await listen()
    const unknownFields = Buffer.alloc(2_000_000, Uint8Array.of(0x10, 0))
    const response = await fetch(`http://${at}${CHECK}`, {
      method: "POST",
      headers: { "content-type": "application/proto" },
      body: unknownFields
    })
    expect(await response.json()).toMatchObject({ code: "resource_exhausted" })
    const request = open(at)
    for (const path of [CHECK, REFLECT]) {
      const stream = request(path, GRPC).end(envelope(unknownFields)).resume()
      expect((await once(stream, "trailers"))[0]["grpc-status"]).toBe("8")
    }
  })

  it("echo nothing from a request", async () => {
    const request = open((await listen()).at)
    const health = await readText(request(CHECK).end(field(1, "echo")))
    const query = envelope(Buffer.concat([field(1, "echo"), field(3, "echo")]))
    const reflection = await readText(request(REFLECT, GRPC).end(query))
    expect([health, reflection].join()).toMatch(/unknown service.*not found/s)
    expect([health, reflection].join()).not.toContain("echo")
  })
})

describe("a standard client's request", () => {
  const idempotency = MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS
  const methods = Kv.descriptor.methods.map((it) => ({
    ...it,
    input: ListValueSchema,
    idempotency
  }))
  const binary = (count: number) => Buffer.alloc(2 * count, Uint8Array.of(10, 0))
  const json = (count: number, item = "{}") => Buffer.from(`[${new Array(count).fill(item)}]`)
  const post = (type: string, body: Buffer, headers = {}): [string, object, Buffer] => [
    SERVED,
    { "content-type": `application/${type}`, ...headers },
    body
  ]
  const GZIP = { "content-encoding": "gzip", "grpc-encoding": "gzip" }
  const requests: Record<string, (count: number) => [string, object, Buffer?]> = {
    binary: (count) => post("proto", binary(count)),
    JSON: (count) => post("json", json(count)),
    "JSON with numbers": (count) => post("json", json(2 * count, "0")),
    "JSON with sparse keys": (count) => post("json", json(Math.ceil(count / 90), '{"1000":1}')),
    gzip: (count) => post("proto", gzipSync(binary(count)), GZIP),
    "gRPC-Web": (count) => post("grpc-web", envelope(binary(count))),
    "gRPC-Web with gzip": (count) =>
      post("grpc-web", envelope(gzipSync(binary(count))).fill(1, 0, 1), GZIP),
    GET: (count) => {
      // The first of these two gzip members is empty, and ends with base64 padding.
      const members = [0, count].map((it) => gzipSync(binary(it)).toString("base64"))
      const message = encodeURIComponent(members.join(""))
      const query = `encoding=proto&base64=1&compression=gzip&message=${message}`
      return [`${SERVED}?${query}`, { ":method": "GET" }]
    }
  }

  it.each(Object.keys(requests))("in %s has its elements counted before decoding", async (name) => {
    const request = open((await listen({}, { ...Kv.descriptor, methods })).at)
    const send = async (count: number) => {
      const [path, headers, body] = requests[name]!(count)
      const stream = request(path, headers)
      return decodeURIComponent(await readText(body ? stream.end(body) : stream))
    }
    expect(await send(10)).not.toMatch(/invalid|grpc-status: [^0]/)
    expect(await send(DECODING_LIMITS.elementsMax + 1)).toMatch(
      /more than (65536 elements|131072 JSON)/
    )
  })
})

describe("a request outside a link", () => {
  const MEMBER_CALL = { "quorate-link": "invalid" }

  it.each([CHECK, SERVED])("to %s times out if incomplete", async (path) => {
    const stream = open((await listen({ requestTimeoutMs: 50 })).at)(path)
    stream.write(Uint8Array.of(10))
    expect(await getResetCode(stream)).toBe(RESET)
  })

  it("to an unknown method is closed if incomplete", async () => {
    const stream = open((await listen({ requestTimeoutMs: 50 })).at)("/unknown.v1.Service/Call")
    stream.write(Uint8Array.of(10))
    // Node.js may close the stream after the error response, before the timeout does.
    expect([constants.NGHTTP2_NO_ERROR, RESET]).toContain(await getResetCode(stream))
  })

  it("times out if it is incomplete over HTTP/1.1", async () => {
    const socket = connectTcp(splitHostPort((await listen({ requestTimeoutMs: 50 })).at))
    const headers = "host: localhost\r\ncontent-type: application/proto\r\ncontent-length: 9"
    socket.on("error", () => {}).write(`POST ${SERVED} HTTP/1.1\r\n${headers}\r\n\r\n`)
    await eventually(() => socket.resume().closed)
  })

  it.each([
    [CHECK, {}],
    [SERVED, {}],
    [REJECTED, {}],
    [SERVED, MEMBER_CALL]
  ])("to %s with %j times out if its reply is never read", async (path, headers) => {
    const request = open((await listen({ requestTimeoutMs: 50 })).at, NEVER_READS)
    expect(await getResetCode(request(path, headers).end())).toBe(RESET)
  })

  it.each([
    [CHECK, { requestsArrivingMax: 2 }],
    [SERVED, { repliesUnreadBytesMax: 40_000 }]
  ])("to %s is reset if its reply is the oldest unread reply at %j", async (path, limits) => {
    const request = open((await listen(limits)).at, NEVER_READS)
    const oldest = request(path).end()
    const code = getResetCode(oldest)
    await once(oldest, "response")
    for (let i = 0; i < 2; i++) await once(request(path).end(), "response")
    expect(await code).toBe(RESET)
  })

  it.each([
    [CHECK, {}],
    [REJECTED, {}],
    [SERVED, MEMBER_CALL]
  ])("to %s with %j has little of its body buffered", async (path, headers) => {
    const { at } = await listen({ requestsArrivingBytesMax: 100_000 })
    // The node would reset this request first if the buffered bytes reached the limit.
    const oldest = open(at)(SERVED)
    await new Promise((written) => oldest.write(field(1, "a"), written))
    const stream = open(at, NEVER_READS)(path, headers)
    await new Promise((written) => stream.write(Buffer.alloc(1_000_000), written))
    await new Promise((pong) => stream.session!.ping(pong))
    expect((await once(oldest.end(), "response"))[0][":status"]).toBe(200)
  })

  it.each([
    { ":method": "POST", ":path": CHECK, expect: "nothing" },
    { ":method": "CONNECT", ":authority": "localhost:1" }
  ])("with %j is closed although its reply is never read", async (headers) => {
    const session = connect(`http://${(await listen()).at}`, { settings: NEVER_READS })
    onTestFinished(() => session.destroy())
    expect(await getResetCode(session.request(headers))).toBe(constants.NGHTTP2_NO_ERROR)
  })

  it("is reset if it arrives in very many chunks", async () => {
    const stream = open((await listen()).at)(CHECK)
    const code = getResetCode(stream)
    for (let i = 0; i < 1_000 && !stream.closed; i++)
      await new Promise((written) => stream.write(Uint8Array.of(0), written))
    expect(await code).toBe(RESET)
  })
})

it("a link is closed if it sends many small frames before its handshake completes", async () => {
  const { at, recorder } = await listen()
  const socket = connectTcp(splitHostPort(at)).on("error", () => {})
  const frame = envelope(encodePacket({ frame: new Uint8Array(1_000) }))
  socket.resume().write(Buffer.concat(Array(100).fill(frame)))
  await recorder.until(() => recorder.closes.length > 0)
  expect(recorder.closes).toEqual(["too much data before the handshake completed"])
})
