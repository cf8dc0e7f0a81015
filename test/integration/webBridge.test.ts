/** Tests the bridge between hostile pages and a hostile node, which are both raw sockets. */
import { once } from "node:events"
import { createServer as createHttp2Server } from "node:http2"
import { createServer, type Socket } from "node:net"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { WebSocket, WebSocketServer } from "ws"
import { LIMITS } from "../../src/base/limits.ts"
import type { Connection } from "../../src/base/ports.ts"
import { encodePacket } from "../../src/wire/frame.ts"
import { eventually } from "../support/eventually.ts"
import { type BridgeOptions, ORIGIN, startBridge } from "../support/network/bridge.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const PACKET = encodePacket({ frame: new Uint8Array(LIMITS.fragmentBytes) })
/** Frames a packet as a node does on a TCP link. */
const toFramed = (packet: Uint8Array): Buffer => {
  const framed = Buffer.concat([Buffer.alloc(5), packet])
  framed.writeUInt32BE(packet.length, 1)
  return framed
}
const FRAMED = toFramed(PACKET)
/** Enough packets to fill the kernel's buffers. */
const FLOOD = 512
const BUFFERED_MAX = LIMITS.backlogBytesMax + 3 * PACKET.length

const start = async (options?: BridgeOptions) => {
  const group = await SocketGroup.make({ keys: true, security: "encrypted", transport: "tcp" })
  /** Node 1's end of each connection. It reads nothing until a test resumes it. */
  const accepted: Array<Socket> = []
  const node = createServer((socket) => accepted.push(socket.on("error", () => {})))
  await once(node.listen(group.port(1), "127.0.0.1"), "listening")
  onTestFinished(() => {
    node.close()
    for (const socket of accepted) socket.destroy()
  })
  // A dial that reports no client uses TCP, whose bytes these tests can write and count.
  const bridge = await startBridge(group, {
    wrapDial: (dial) => (address, events) => dial(address, events),
    ...options
  })
  const urlOf = (id: number): string => `${bridge.url}?node=${group.config.nodes[id - 1]!.key}`
  /** Resolves to the open socket, or to the HTTP status with which the bridge rejected it. */
  const request = (url = urlOf(1), origin = ORIGIN) =>
    new Promise<WebSocket | number>((resolve, reject) => {
      const page = new WebSocket(url, { origin })
      page.on("open", () => resolve(page)).on("error", reject)
      page.on("unexpected-response", (_, response) => resolve(response.resume().statusCode!))
    })
  const connect = async () => {
    const count = accepted.length
    const page = (await request()) as WebSocket
    await eventually(() => accepted.length > count)
    return { page, node: accepted[count]! }
  }
  return { group, bridge, accepted, urlOf, request, connect }
}

const closeCode = async (page: WebSocket): Promise<number> => (await once(page, "close"))[0]

describe("WebBridge", () => {
  it("dials nothing for other origins, other paths or hosts outside the group", async () => {
    const dial = vi.fn()
    const { group, bridge, urlOf, request } = await start({ wrapDial: () => dial })
    for (const origin of ["https://evil.example", `${ORIGIN}.evil.example`, "null"])
      expect(await request(urlOf(1), origin)).toBe(403)
    for (const query of ["", "?node=1", `?node=${group.address(1)}`, `?node=${"ab".repeat(32)}`])
      expect(await request(bridge.url + query)).toBe(404)
    expect(await request(urlOf(1).replace("/quorate", "/other"))).toBe(404)
    expect(dial).not.toHaveBeenCalled()
    await eventually(() => bridge.sockets.size === 0)
  })

  it("reports a page's address to the node, even in a group that uses TCP", async () => {
    const { urlOf, group } = await start({ wrapDial: (dial) => dial })
    const node = createHttp2Server().listen(group.port(2), "127.0.0.1")
    onTestFinished(() => void node.close())
    await once(node, "listening")
    const page = new WebSocket(urlOf(2), { headers: { "x-forwarded-for": "192.0.2.1" } })
    const [stream, headers] = await once(node, "stream")
    stream.on("error", () => {}).session.destroy()
    expect(headers["x-forwarded-for"]).toBe("192.0.2.1,127.0.0.1")
    await closeCode(page)
  })

  it("leaves other paths to the server's other listeners", async () => {
    const { bridge, request } = await start()
    bridge.server.on("upgrade", (_, socket) => socket.end("HTTP/1.1 418 Teapot\r\n\r\n"))
    expect(await request(bridge.url.replace("/quorate", "/chat"))).toBe(418)
  })

  it("works beside a WebSocket server that rejects every path but its own", async () => {
    const { bridge, connect } = await start()
    const chat = new WebSocketServer({ noServer: true, path: "/chat" })
    bridge.server.prependListener("upgrade", (request, socket, head) =>
      chat.handleUpgrade(request, socket, head, (it) => it.send("hello"))
    )
    const page = new WebSocket(bridge.url.replace("/quorate", "/chat"))
    expect(String(await once(page, "message"))).toMatch(/^hello/)
    page.terminate()
    await connect()
  })

  it("fails to start with plaintext links or invalid options", async () => {
    const plaintext = await SocketGroup.make()
    await expect(startBridge(plaintext)).rejects.toThrow("require encrypted links")
    const group = await SocketGroup.make({ keys: true, security: "encrypted" })
    await expect(startBridge(group, { origins: [`${ORIGIN}/`] })).rejects.toThrow("invalid origin")
    await expect(startBridge(group, { path: "link" })).rejects.toThrow("invalid path")
    await expect(startBridge(group, { socketsMax: NaN })).rejects.toThrow("socketsMax")
  })

  it.each([
    [{ socketsMax: 2 }, 503],
    [{ socketsPerAddressMax: 2 }, 429]
  ])("enforces %j until a page disconnects", async (options, status) => {
    const { request, connect } = await start(options)
    const { page, node } = await connect()
    await connect()
    expect(await request()).toBe(status)
    page.close()
    await eventually(() => node.resume().closed)
    await eventually(async () => expect(await request()).toBeInstanceOf(WebSocket))
  })

  it("counts a connection to a node that outlives its page", async () => {
    const { bridge, request, connect } = await start({ socketsMax: 1 })
    const { page } = await connect()
    // The bridge waits for the node to close its end, which this node never does.
    page.send(PACKET)
    vi.useFakeTimers({ toFake: ["setTimeout"] })
    onTestFinished(() => void vi.useRealTimers())
    page.close()
    await once([...bridge.sockets][0]!, "close")
    expect(await request()).toBe(503)
  })

  it("counts all IPv6 addresses in a /64 network as one address", async () => {
    const { bridge, request } = await start({ socketsPerAddressMax: 1 })
    const addresses = ["2001:db8::1", "2001:db8::2", "2001:db8:1::1"]
    bridge.server.on("connection", (socket) =>
      Object.defineProperty(socket, "remoteAddress", { value: addresses.shift() })
    )
    expect(await request()).toBeInstanceOf(WebSocket)
    expect(await request()).toBe(429)
    expect(await request()).toBeInstanceOf(WebSocket)
  })

  it.each([
    ["a non-binary message", "hello", 1002],
    ["a malformed packet", Uint8Array.of(1, 2, 3), 1002],
    ["an oversized packet", encodePacket({ frame: new Uint8Array(2 * PACKET.length) }), 1009]
  ])("closes both ends after %s, and relays nothing", async (_, message, code) => {
    const { page, node } = await (await start()).connect()
    page.send(message)
    expect(await closeCode(page)).toBe(code)
    await eventually(() => node.resume().closed)
    expect(node.bytesRead).toBe(0)
  })

  it("disconnects a page if its node is unreachable or announces an oversized packet", async () => {
    const { urlOf, connect } = await start()
    expect(await closeCode(new WebSocket(urlOf(2)))).toBe(1014)
    const { page, node } = await connect()
    node.write(Uint8Array.of(0, 1, 0, 0, 0))
    expect(await closeCode(page)).toBe(1014)
  })

  it("stops reading from a page while its node does not read, and loses nothing", async () => {
    let connection!: Connection
    const { bridge, connect } = await start({
      wrapDial: (dial) => (address, events) => (connection = dial(address, events))
    })
    const { page, node } = await connect()
    for (let i = 0; i < FLOOD; i++) page.send(PACKET)
    await eventually(() => [...bridge.sockets][0]!.isPaused())
    expect(connection.backlogBytes).toBeLessThan(BUFFERED_MAX)
    node.resume()
    await eventually(() => node.bytesRead === FLOOD * FRAMED.length)
  })

  it("stops reading from a node while its page does not read, and loses nothing", async () => {
    let bufferedMax = 0
    const { bridge, connect } = await start({
      wrapDial: (dial) => (address, events) =>
        dial(address, {
          ...events,
          onPacket: (packet) => {
            events.onPacket(packet)
            bufferedMax = Math.max(bufferedMax, [...bridge.sockets][0]!.writableLength)
          }
        })
    })
    const { page, node } = await connect()
    let received = 0
    page.on("message", () => received++).pause()
    for (let i = 0; i < FLOOD; i++) node.write(FRAMED)
    await eventually(() => bufferedMax >= LIMITS.backlogBytesMax)
    page.resume()
    await eventually(() => received === FLOOD)
    expect(bufferedMax).toBeLessThan(BUFFERED_MAX)
  })

  it("stops reading from a node once it has queued many small packets", async () => {
    let isPaused = false
    const { bridge, connect } = await start({
      wrapDial: (dial) => (address, events) =>
        Object.assign(dial(address, events), {
          setPaused: (paused: boolean) => (isPaused = paused)
        })
    })
    const { node } = await connect()
    const socket = [...bridge.sockets][0]!
    socket.cork()
    for (let i = 0; i < 100; i++) node.write(toFramed(encodePacket({ frame: new Uint8Array(1) })))
    await eventually(() => isPaused)
    socket.uncork()
    await eventually(() => !isPaused)
  })

  it("queues at most one pong for a page that does not read", async () => {
    const { bridge, connect } = await start()
    const { page, node } = await connect()
    const socket = [...bridge.sockets][0]!
    // A corked socket queues its writes, as if the kernel's buffers were full.
    socket.cork()
    for (let i = 0; i < 100; i++) page.ping()
    page.send(PACKET)
    await eventually(() => node.resume().bytesRead === FRAMED.length)
    const pongBytes = 2
    expect(socket.writableLength).toBe(pongBytes)
  })

  it("disconnects a page that sends no packets, even if it sends pings", async () => {
    const { request } = await start()
    vi.useFakeTimers({ toFake: ["setTimeout"] })
    onTestFinished(() => void vi.useRealTimers())
    const page = (await request()) as WebSocket
    vi.advanceTimersByTime(LIMITS.silenceMsMax - 1)
    page.ping()
    await once(page, "pong")
    vi.advanceTimersByTime(1)
    vi.useRealTimers()
    await closeCode(page)
  })

  it("follows a watched group file, and closes its connections with its scope", async () => {
    const { group, bridge, accepted, urlOf, request } = await start()
    const [first, second, third] = group.config.nodes
    const swapped = [
      { ...first!, address: second!.address },
      { ...second!, address: first!.address }
    ]
    group.update({ nodes: [...swapped, third!] })
    await eventually(async () => {
      await request(urlOf(2))
      return accepted.length > 0
    }, 100)
    await bridge.stop()
    await eventually(() => accepted[0]!.resume().closed)
    await eventually(() => bridge.sockets.size === 0)
    expect(bridge.server.listenerCount("upgrade")).toBe(0)
  })
})
