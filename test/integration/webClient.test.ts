/** Runs the browser client in Node.js, whose global `WebSocket` follows the same standard. */
import { once } from "node:events"
import type { AddressInfo } from "node:net"
import { Effect, Layer } from "effect"
import { type GroupConfig, StateMachine, Transport } from "quorate"
import { Pbft, pbft } from "quorate/pbft"
import { WebGroup } from "quorate/platform-web"
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest"
import { WebSocketServer } from "ws"
import { ledger } from "../../apps/pbft/ledger.ts"
import { Ledger } from "../../gen/pbft/v1/applications_pb.ts"
import { LIMITS } from "../../src/base/limits.ts"
import type { ConnectionEvents } from "../../src/base/ports.ts"
import { GroupClient } from "../../src/runtime/client/groupClient.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { BYZANTINE } from "../support/groupFiles.ts"
import { type BridgeOptions, startBridge } from "../support/network/bridge.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const bank = StateMachine.client(Ledger, Pbft, LONG_TIMEOUT)
const open = (name: string) => bank.open({ name })

const [ann, bob] = [WebGroup.generateKey(), WebGroup.generateKey()]
let group: SocketGroup

beforeAll(async () => {
  const clients = [ann.publicKey, bob.publicKey]
  const options = { keys: true, durable: true, clients, autoClose: false }
  group = await SocketGroup.make({ ...BYZANTINE, ...options })
  await Promise.all(group.ids.map((id) => group.start(id, pbft(ledger))))
})
afterAll(() => group.close())

const makePage = (options: WebGroup.Options) => {
  const page = group.makeRuntime(Layer.provide(Pbft.layer, WebGroup.layer(group.config, options)))
  onTestFinished(() => page.dispose())
  return page
}
const connect = async (options?: BridgeOptions) => {
  const bridge = await startBridge(group, options)
  const page = makePage({ url: bridge.url, key: ann.privateKey })
  const listDetails = async () => (await page.runPromise(Pbft.nodes)).map(({ detail }) => detail)
  return { bridge, page, listDetails }
}

describe("a WebGroup client", () => {
  it("signs with its key, which a closed group must list", async () => {
    const { bridge, page } = await connect()
    await page.runPromise(Effect.all([open("ann"), open("shop")]))
    const pay = bank.transfer({ from: "ann", to: "shop", tokens: 1 })
    const payWith = (key?: string) => makePage({ url: bridge.url, key }).runPromise(pay)
    expect(await payWith(ann.privateKey)).toMatchObject({ tokens: 99 })
    await expect(payWith(bob.privateKey)).rejects.toThrow("belongs to another client")
    await expect(payWith()).rejects.toThrow("unauthorized key")
  })

  it("sends requests of any size within the bridge's message limit", async () => {
    const { page } = await connect()
    const { getBalance } = Ledger.method
    const metadata = { note: "x".repeat(4_000) }
    for (const length of [LIMITS.fragmentBytes - 16, 5 * LIMITS.fragmentBytes]) {
      const request = StateMachine.encodeCall(getBalance, { name: "x".repeat(length) })
      const [reply] = await page.runPromise(
        Pbft.use((it) => it.read(request, { ...LONG_TIMEOUT, metadata }))
      )
      expect(() => StateMachine.decodeResult(getBalance, reply!.message)).toThrow("unknown account")
    }
  })

  it("reconnects and executes a call once if the bridge drops every connection", async () => {
    let onReply = (): void => {}
    const { bridge, page } = await connect({
      wrapDial: (dial) => (address, events) =>
        dial(address, {
          ...events,
          onPacket: (packet) => {
            onReply()
            events.onPacket(packet)
          }
        })
    })
    await eventually(async () => (await page.runPromise(Pbft.nodes)).every(({ isUp }) => isUp))
    const dropAll = vi.fn(() => {
      onReply = () => {}
      for (const socket of bridge.sockets) socket.destroy()
    })
    onReply = dropAll
    // A second execution would find the name taken.
    expect(await page.runPromise(open("once"))).toMatchObject({ tokens: 100 })
    expect(dropAll).toHaveBeenCalledOnce()
  })

  it("rejects the links that the bridge routes to another member", async () => {
    const { page } = await connect({
      wrapDial: (dial) => (_, events) => dial(group.address(1), events)
    })
    await expect(page.runPromise(open("misrouted"))).rejects.toThrow("unauthenticated")
  })

  it("rejects a frame that the bridge has modified", async () => {
    const { listDetails } = await connect({
      wrapDial: (dial) => (address, events) =>
        dial(address, {
          ...events,
          onPacket: ({ frame, tag }) =>
            events.onPacket(tag ? { frame: frame.map((byte) => byte ^ 1), tag } : { frame })
        })
    })
    const modified = expect.stringContaining("modified or injected")
    await eventually(async () => expect(await listDetails()).toEqual(Array(4).fill(modified)))
  })

  it("reconnects while interval timers are suspended, as in a background tab", async () => {
    const { url, sockets } = await startBridge(group)
    const layer = WebGroup.layer(group.config, { url, key: ann.privateKey })
    const transport = await group.makeRuntime(layer).runPromise(Transport)
    const limits = { ...LIMITS, tickMs: 3_600_000 }
    const client = new GroupClient({ group: group.parsed, transport, limits })
    onTestFinished(() => client.close())
    const countUp = (): number => client.nodes().filter(({ isUp }) => isUp).length
    await eventually(() => countUp() === 4)
    const dropped = [...sockets].map((socket) => socket.destroy())
    await eventually(() => [...sockets].filter((it) => !dropped.includes(it)).length === 4)
    await eventually(() => countUp() === 4)
  })

  it.each([
    ["plaintext links", { faults: "crash", security: "plaintext", clients: "any" }, {}],
    ["invalid bridge URL", {}, { url: "/quorate" }],
    ["invalid bridge URL", {}, { url: "ftp://example.com" }],
    ["invalid key", {}, { key: ann.publicKey }],
    ["unknown learner", {}, { learner: "blue" }]
  ] as const)("fails to start with %s", async (message, change, options) => {
    const config: GroupConfig = { ...group.config, ...change }
    const layer = WebGroup.layer(config, { url: "ws://127.0.0.1:1", ...options })
    await expect(group.makeRuntime(layer).context()).rejects.toThrow(message)
  })
})

describe("the WebSocket transport", () => {
  /** Dials a server that the test controls. */
  const dial = async (key: Uint8Array | undefined) => {
    const server = new WebSocketServer({ host: "127.0.0.1", port: 0 })
    onTestFinished(() => server.close())
    await once(server, "listening")
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
    const transport = await group
      .makeRuntime(WebGroup.layer(group.config, { url }))
      .runPromise(Transport)
    const events = { onPacket: vi.fn(), onDrain: vi.fn(), onGoAway: vi.fn(), onClose: vi.fn() }
    const connection = transport.dial("", events satisfies ConnectionEvents, key)
    onTestFinished(() => connection.close())
    return { server, events, connection }
  }
  const KEY = new Uint8Array(32)

  it("reports its backlog, and then that the backlog has drained", async () => {
    const { events, connection } = await dial(KEY)
    connection.send({ frame: new Uint8Array(LIMITS.backlogBytesMax) })
    expect(connection.backlogBytes).toBeGreaterThan(LIMITS.backlogBytesMax)
    await eventually(() => expect(events.onDrain).toHaveBeenCalled())
    expect(connection.backlogBytes).toBe(0)
  })

  it.each([["text"], [Uint8Array.of(1, 2, 3)]])("closes on the message %j", async (message) => {
    const { server, events } = await dial(KEY)
    const [socket] = await once(server, "connection")
    socket.send(message)
    socket.send(new Uint8Array())
    await once(socket, "close")
    expect(events.onClose.mock.calls).toEqual([["the bridge sent a malformed Packet message"]])
    expect(events.onPacket).not.toHaveBeenCalled()
  })

  it("refuses to dial a node that it cannot authenticate", async () => {
    const { events } = await dial(undefined)
    await eventually(() => expect(events.onClose.mock.calls[0]![0]).toContain("plaintext links"))
  })
})

it("a client with a custom transport calls neither process.nextTick nor setImmediate", async () => {
  const callers: Array<string> = []
  const spy = (owner: any, name: string): void => {
    const real = owner[name]
    owner[name] = (...args: ReadonlyArray<unknown>) => {
      callers.push(new Error().stack!.split("\n")[2]!)
      return real(...args)
    }
    onTestFinished(() => void (owner[name] = real))
  }
  // The shared group's nodes run in this process, and may use these functions.
  await Promise.all(group.ids.map((id) => group.stop(id)))
  spy(process, "nextTick")
  spy(globalThis, "setImmediate")
  const page = makePage({ url: "ws://127.0.0.1:1" })
  await page.runPromiseExit(Pbft.use((it) => it.status(1, {}, { timeout: 20 })))
  await page.dispose()
  expect(callers.filter((caller) => /\/src\/runtime\//.test(caller))).toEqual([])
})
