/** A node that receives malformed input counts it, drops the connection and keeps running. */

import { type ClientHttp2Stream, connect } from "node:http2"
import { connect as connectSocket } from "node:net"
import { createClient, type Transport } from "@connectrpc/connect"
import {
  createConnectTransport,
  createGrpcTransport,
  createGrpcWebTransport
} from "@connectrpc/connect-node"
import { afterAll, assert, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest"
import { Peer } from "../../gen/quorate/v1/link_pb.ts"
import { LIMITS, type Limits } from "../../src/base/limits.ts"
import { type Hello, LINK_VERSION } from "../../src/wire/channelHello.ts"
import { decodeFrame, encodeFrame, type Frame } from "../../src/wire/frame.ts"
import type { Message } from "../../src/wire/messages/message.ts"
import { eventually } from "../support/eventually.ts"
import { linkHello } from "../support/harnesses/link.ts"
import { makeKv } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

/** Starts node 2 of a three-node group whose other nodes are not running. */
const startNode = async (limits: Partial<Limits> = {}, { durable = false } = {}) => {
  const group = await SocketGroup.make({ durable, limits, autoClose: false })
  const { runtime, printed } = await group.start(2, makeKv())
  // Skip the startup barrier, at which the node would wait for its peers indefinitely.
  if (!durable) runtime.node.core.begin()
  return { runtime, printed, group: group.parsed, port: group.port(2), stop: () => group.close() }
}
type TestNode = Awaited<ReturnType<typeof startNode>>

let node: TestNode
beforeAll(async () => {
  node = await startNode()
})
afterAll(() => node.stop())

const bytes = (length: number, value: number): Uint8Array => new Uint8Array(length).fill(value)
const hello = (change: Partial<Hello> = {}): Hello => ({
  version: LINK_VERSION,
  group: "demo",
  groupDigest: node.group.digest,
  node: 0,
  clientKey: bytes(32, 1),
  storeId: bytes(0, 0),
  incarnation: bytes(16, 2),
  expiryWatermarkMs: 0,
  receivedSequence: 0,
  clockMs: 0,
  ...change
})
const frameBytes = (sequence: number, content: Frame["content"]): Uint8Array =>
  encodeFrame({ sequence, credit: 0, content })
/** Returns the frames that perform a plaintext handshake and open one group's channel. */
const opening = (change: Partial<Hello> = {}): ReadonlyArray<Uint8Array> => [
  batch(frameBytes(1, linkHello())),
  batch(frameBytes(2, { kind: "open", channel: 1, hello: hello(change) }))
]

/** Encodes a Connect envelope: flags, length and body. */
const message = (body: Uint8Array, flags = 0, length = body.length): Uint8Array => {
  const prefix = Buffer.alloc(5)
  prefix[0] = flags
  prefix.writeUInt32BE(length, 1)
  return Buffer.concat([prefix, body])
}
const varint = (value: number): ReadonlyArray<number> =>
  value < 128 ? [value] : [(value & 127) | 128, ...varint(value >>> 7)]
const batch = (frame: Uint8Array): Uint8Array =>
  message(Buffer.concat([Buffer.from([0x0a, ...varint(frame.length)]), frame]))

interface RawResponse {
  readonly status: number
  /** The frames that the node sent before it ended the stream. */
  readonly frames: ReadonlyArray<Frame>
}

const readFrame = (data: Buffer, at: number): Frame | undefined => {
  const end = at + 5 + data.readUInt32BE(at + 1)
  let start = at + 6
  while (data[start++]! >= 128);
  return data[at] === 0 ? decodeFrame(new Uint8Array(data.subarray(start, end))) : undefined
}
const readFrames = (data: Buffer): ReadonlyArray<Frame> => {
  const frames: Array<Frame> = []
  for (let at = 0; at + 5 <= data.length; at += 5 + data.readUInt32BE(at + 1)) {
    const frame = readFrame(data, at)
    if (frame !== undefined) frames.push(frame)
  }
  return frames
}

const LINK = {
  ":method": "POST",
  ":path": "/quorate.v1.Peer/Link",
  "content-type": "application/connect+proto"
}

/** Opens a stream, sends `parts`, and waits until the node ends the stream or rejects a channel. */
const post = (
  parts: ReadonlyArray<Uint8Array>,
  headers: Record<string, string> = {},
  port = node.port
): Promise<RawResponse> =>
  new Promise((resolve) => {
    const session = connect(`http://127.0.0.1:${port}`)
    onTestFinished(() => session.destroy())
    const stream: ClientHttp2Stream = session.request({ ...LINK, ...headers })
    let status = 0
    const chunks: Array<Buffer> = []
    stream.on("response", (it) => {
      status = it[":status"] ?? 0
    })
    stream.on("data", (chunk: Buffer) => {
      chunks.push(chunk)
      if (readFrames(Buffer.concat(chunks)).at(-1)?.content.kind === "goodbye") stream.close()
    })
    stream.on("error", () => {})
    session.on("error", () => {})
    stream.on("close", () => resolve({ status, frames: readFrames(Buffer.concat(chunks)) }))
    for (const part of parts) stream.write(part)
  })

/** Checks that the node still responds to a handshake. */
const alive = async (): Promise<void> => {
  const frame = await new Promise<Frame | undefined>((resolve) => {
    const session = connect(`http://127.0.0.1:${node.port}`)
    onTestFinished(() => session.destroy())
    const stream = session.request(LINK)
    stream.on("data", (chunk: Buffer) => resolve(readFrame(chunk, 0)))
    stream.write(opening()[0])
  })
  assert.strictEqual(frame?.content.kind, "handshake")
}

/** Writes bytes to a raw socket and waits until the node closes it. */
const raw = (data: Uint8Array): Promise<void> =>
  new Promise((resolve) => {
    const socket = connectSocket(node.port, "127.0.0.1")
    socket.on("error", () => {})
    socket.on("close", () => resolve())
    socket.resume()
    socket.write(data)
  })

describe("a node's socket", () => {
  it.each([
    ["random bytes", bytes(1000, 0xa5)],
    ["invalid HTTP/1.1", Buffer.from("GET / HTTP/1.1\r\nno colon\r\n\r\n")],
    [
      "a preface followed by garbage",
      Buffer.from(`PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n${"x".repeat(99)}`)
    ]
  ])("closes and counts a protocol error on %s", async (_, data) => {
    const before = node.runtime.counters.protocolErrors
    await raw(data)
    assert.isAbove(node.runtime.counters.protocolErrors, before)
    await alive()
  })
})

it("a node does not count an empty connection, such as a health check, as an error", async () => {
  const before = node.runtime.counters.protocolErrors
  await new Promise<void>((resolve) => {
    const socket = connectSocket(node.port, "127.0.0.1", () => socket.end())
    socket.resume()
    socket.on("close", () => resolve())
  })
  await alive()
  assert.strictEqual(node.runtime.counters.protocolErrors, before)
})

it("a node keeps serving after dialers cancel their links immediately", async () => {
  const dropped = Array.from({ length: 100 }, () => {
    const session = connect(`http://127.0.0.1:${node.port}`)
    const stream = session.request(LINK)
    stream.on("error", () => {})
    stream.once("ready", () => stream.close(8))
    session.close()
    return new Promise((resolve) => session.on("close", resolve))
  })
  await Promise.all(dropped)
  await alive()
})

it("a node shortens a deadline that is too large for a timer", async () => {
  const session = connect(`http://127.0.0.1:${node.port}`)
  onTestFinished(() => session.destroy())
  const stream = session.request({
    ":method": "POST",
    ":path": "/grpc.health.v1.Health/Check",
    "content-type": "application/json",
    "connect-timeout-ms": "9999999999"
  })
  const answered = new Promise<unknown>((resolve) => stream.once("response", resolve))
  stream.end("{}")
  assert.deepInclude(await answered, { ":status": 200 })
})

describe("a request that expects 100-continue", () => {
  const EXPECTING = { ":method": "POST", ":path": "/x", expect: "100-continue" }

  it("does not crash the node if it is reset in the same packet", async () => {
    const frameOf = (type: number, flags: number, stream: number, payload: Uint8Array) =>
      Buffer.concat([Buffer.of(0, 0, payload.length, type, flags, 0, 0, 0, stream), payload])
    const text = (it: string) => Buffer.concat([Buffer.of(it.length), Buffer.from(it)])
    const fields = Object.entries({ ":scheme": "http", ":authority": "a", ...EXPECTING })
    const headers = fields.flatMap(([name, value]) => [Buffer.of(0), text(name), text(value)])
    const packet = Buffer.concat([
      Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
      frameOf(4, 0, 0, Buffer.alloc(0)),
      frameOf(1, 4, 1, Buffer.concat(headers)),
      frameOf(3, 0, 1, Buffer.of(0, 0, 0, 8))
    ])
    const socket = connectSocket(node.port, "127.0.0.1", () => socket.write(packet))
    onTestFinished(() => void socket.destroy())
    await new Promise((resolve) => socket.once("data", resolve))
    await alive()
  })

  it("receives 100 Continue, followed by a response", async () => {
    const session = connect(`http://127.0.0.1:${node.port}`)
    onTestFinished(() => session.destroy())
    const stream = session.request(EXPECTING)
    await new Promise((resolve) => stream.once("continue", resolve))
    stream.end()
    await new Promise((resolve) => stream.once("response", resolve))
  })
})

it("a node closes a connection that sends nothing, and counts a protocol error", async () => {
  const hasty = await startNode({ helloTimeoutMs: 50 })
  onTestFinished(() => hasty.stop())
  const socket = connectSocket(hasty.port, "127.0.0.1")
  socket.resume()
  await new Promise<void>((resolve) => socket.on("close", () => resolve()))
  assert.strictEqual(hasty.runtime.counters.protocolErrors, 1)
})

describe("a link stream", () => {
  it.each([
    ["a compressed message", [message(bytes(3, 0), 1)]],
    ["a message that is not a Packet", [message(bytes(9, 0xff))]],
    ["a truncated Batch", [message(Uint8Array.of(0x0a, 200, 1, 5))]],
    ["a length above every limit", [message(bytes(10, 0), 0, 0xffff_ffff)]],
    ["a first message that is too large for a hello", [message(bytes(10, 0), 0, 4121)]]
  ])("closes and counts a protocol error on %s", async (_, parts) => {
    const before = node.runtime.counters.protocolErrors
    await post(parts)
    assert.strictEqual(node.runtime.counters.protocolErrors, before + 1)
    await alive()
  })

  const messages = (message: Message) =>
    ({ kind: "messages", channel: 1, messages: [message] }) as const
  const frame = (sequence: number, content: Frame["content"]) =>
    batch(frameBytes(sequence, content))
  const oneWay = { kind: "oneWay", method: 1, body: bytes(4, 0) } as const
  const taken = { kind: "progress", received: 1, finished: 1 } as const
  it.each<[string, string, () => ReadonlyArray<Uint8Array>]>([
    ["a malformed frame", "malformed", () => [batch(bytes(20, 0xee))]],
    ["a message before the handshake", "malformed", () => [frame(1, messages(oneWay))]],
    ["a sequence gap", "malformed", () => [...opening(), frame(7, messages(oneWay))]],
    [
      "a client that sends a member's message",
      "malformed",
      () => [...opening(), frame(3, messages(taken))]
    ],
    [
      "an oversized frame",
      "too_large",
      () => [...opening(), batch(bytes(LIMITS.batchBytesMax + 1, 0))]
    ],
    ["a different group digest", "wrong_group", () => opening({ groupDigest: bytes(32, 9) })],
    ["an unsupported version", "unsupported_version", () => [batch(frameBytes(1, linkHello(9)))]],
    ["a node that is not a member", "wrong_group", () => opening(member(9))],
    ["a peer with the node's own ID", "wrong_group", () => opening(member(2))]
  ])("responds to %s with the goodbye code %s", async (_, code, parts) => {
    const before = node.runtime.counters.linksRejected + node.runtime.counters.linksDropped
    const { status, frames } = await post(parts())
    assert.strictEqual(status, 200)
    const last = frames.at(-1)?.content
    assert.strictEqual(last?.kind === "goodbye" ? last.goodbye.code : last?.kind, code)
    assert.strictEqual(
      node.runtime.counters.linksRejected + node.runtime.counters.linksDropped,
      before + 1
    )
    await alive()
  })
  it("returns not_ready, without counting an error, to a member that should not dial", async () => {
    const { linksRejected, linksDropped } = node.runtime.counters
    const { frames } = await post(opening(member(3)))
    const last = frames.at(-1)?.content
    assert.strictEqual(last?.kind === "goodbye" && last.goodbye.code, "not_ready")
    assert.include(node.runtime.counters, { linksRejected, linksDropped })
  })
  const member = (id: number): Partial<Hello> => ({
    node: id,
    clientKey: bytes(0, 0),
    storeId: bytes(16, 3)
  })

  it("is replaced by a newer link from the same member", async () => {
    const first = post(opening(member(1)))
    const second = post(opening(member(1)))
    const { frames } = await Promise.race([first, second])
    const last = frames.at(-1)?.content
    assert.strictEqual(last?.kind === "goodbye" && last.goodbye.code, "replaced")
  })
})

describe("a member whose store ID has changed", () => {
  const shows = (to: TestNode, store: number): Promise<RawResponse> => {
    const memberHello = { node: 1, clientKey: bytes(0, 0), storeId: bytes(16, store) }
    return post(opening({ ...memberHello, groupDigest: to.group.digest }), {}, to.port)
  }
  const goodbye = ({ frames }: RawResponse) => {
    const last = frames.at(-1)?.content
    return last?.kind === "goodbye" ? last.goodbye : undefined
  }
  /** Returns the goodbye of whichever link ends first. */
  const displaced = async (...links: ReadonlyArray<Promise<RawResponse>>) =>
    goodbye(await Promise.race(links))

  it("is rejected in a durable group, with a hint for both sides", async () => {
    const durable = await startNode({}, { durable: true })
    onTestFinished(() => durable.stop())
    const link = shows(durable, 3)
    const newer = shows(durable, 3)
    assert.strictEqual((await displaced(link, newer))?.code, "replaced")
    const detail =
      "node 1 has lost its write-ahead log (store ID 0404040404040404, " +
      "expected 0303030303030303); " +
      "restore its data directory or replace it with a member that has a new ID"
    const refused = { code: "wrong_store", detail }
    assert.deepStrictEqual(goodbye(await shows(durable, 4)), refused)
    const lines = durable.printed.filter((line) => line.includes("link closed locally: "))
    assert.strictEqual(lines.length, 1)
    assert.isTrue(lines[0]!.endsWith(`: wrong_store: ${detail}`), lines[0])
    const back = shows(durable, 3)
    assert.strictEqual((await displaced(back, shows(durable, 3)))?.code, "replaced")
  })

  it("is accepted in a non-durable group, where every start creates a new ID", async () => {
    const links = [shows(node, 3), shows(node, 4)]
    assert.strictEqual((await displaced(...links))?.code, "replaced")
  })
})

describe("a node with tight limits", () => {
  /**
   * Starts a node whose clock can skip ahead. A short `helloTimeoutMs` would not do, because it
   * also limits the wait for a connection's first stream, which a busy machine can delay.
   */
  const startSkipping = async (limits: Partial<Limits>) => {
    const now = performance.now.bind(performance)
    let skippedMs = 0
    const clock = vi.spyOn(performance, "now").mockImplementation(() => now() + skippedMs)
    onTestFinished(() => clock.mockRestore())
    const started = await startNode(limits)
    onTestFinished(() => started.stop())
    return { ...started, skip: (ms: number) => void (skippedMs += ms) }
  }
  const lastCode = (frames: ReadonlyArray<Frame>): string | undefined => {
    const last = frames.at(-1)?.content
    return last?.kind === "goodbye" ? last.goodbye.code : last?.kind
  }

  it("closes a stream that sends no hello in time", async () => {
    const { port, skip } = await startSkipping({})
    let isEnded = false
    const response = post([], {}, port).finally(() => (isEnded = true))
    await eventually(() => {
      skip(LIMITS.helloTimeoutMs / 5)
      return isEnded
    }, LIMITS.tickMs)
    assert.strictEqual(lastCode((await response).frames), "deadline_exceeded")
  })

  it("returns not_ready for an unknown group at startup, and wrong_group later", async () => {
    const ask = async ({ port }: TestNode): Promise<string | undefined> =>
      lastCode((await post(opening({ group: "other" }), {}, port)).frames)
    const young = await startSkipping({ helloTimeoutMs: 600_000 })
    assert.strictEqual(await ask(young), "not_ready")
    young.skip(600_000)
    assert.strictEqual(await ask(young), "wrong_group")
  })

  it("rejects a client beyond clientLinksMax and keeps the existing client", async () => {
    const small = await startNode({ clientLinksMax: 1 })
    onTestFinished(() => small.stop())
    const first = post(opening(), {}, small.port)
    while (small.runtime.node.endpoint.clientCount < 1) await new Promise(setImmediate)
    const { frames } = await post(opening(), {}, small.port)
    assert.strictEqual(lastCode(frames), "resource_exhausted")
    const late = new Promise<string>((resolve) => setImmediate(resolve, "stays"))
    assert.strictEqual(await Promise.race([first, late]), "stays")
  })
})

it("a node returns 404 for an unknown method and 415 for an unknown content type", async () => {
  const unknown = { ":path": "/demo.v1.Demo/Nothing" }
  assert.strictEqual((await post([], unknown)).status, 404)
  assert.strictEqual((await post([], { "content-type": "text/plain" })).status, 415)
})

it("a node rate-limits its log of malformed input, and keeps each entry on one line", () => {
  assert.isAtMost(node.printed.length, 20)
  for (const line of node.printed) assert.notInclude(line, "\n")
})

describe("the Link method, as declared in its proto file", () => {
  const url = () => `http://127.0.0.1:${node.port}`
  const firstFrame = async (transport: Transport): Promise<Frame | undefined> => {
    const stop = new AbortController()
    async function* hellos() {
      yield { frame: frameBytes(1, linkHello()) }
      await new Promise((resolve) => stop.signal.addEventListener("abort", resolve))
    }
    const stream = createClient(Peer, transport).link(hellos(), { signal: stop.signal })
    try {
      const first = await stream[Symbol.asyncIterator]().next()
      return decodeFrame(first.value!.frame)
    } finally {
      stop.abort()
    }
  }

  it("completes a handshake with a standard Connect client", async () => {
    const frame = await firstFrame(createConnectTransport({ baseUrl: url(), httpVersion: "2" }))
    assert.strictEqual(frame?.content.kind, "handshake")
  })

  it.each([
    ["gRPC", () => createGrpcTransport({ baseUrl: url() }), "application/grpc+proto"],
    [
      "gRPC-Web",
      () => createGrpcWebTransport({ baseUrl: url(), httpVersion: "2" }),
      "application/grpc-web+proto"
    ],
    [
      "Connect with JSON",
      () => createConnectTransport({ baseUrl: url(), httpVersion: "2", useBinaryFormat: false }),
      "application/connect+json"
    ]
  ])("rejects a client that uses %s", async (_, transport, type) => {
    await expect(firstFrame(transport())).rejects.toThrow(
      `[invalid_argument] invalid content type ${type} for a link: ` +
        "expected application/connect+proto"
    )
  })
})
