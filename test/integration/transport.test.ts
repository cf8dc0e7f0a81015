/** The `Transport` contract, tested in memory and over HTTP/2, TLS and plain TCP. */
import { createServer } from "node:http2"
import { connectNodeAdapter } from "@connectrpc/connect-node"
import { Effect } from "effect"
import { assert, describe, it, onTestFinished } from "vitest"
import { Peer } from "../../gen/quorate/v1/link_pb.ts"
import { LIMITS } from "../../src/base/limits.ts"
import { HANDSHAKE_FRAME_BYTES_MAX, type Packet } from "../../src/base/ports.ts"
import { makeConnectTransport } from "../../src/platform-node/http2/connectTransport.ts"
import { forceHttp2 } from "../../src/platform-node/http2/tcpLinks.ts"
import type { Transport } from "../../src/runtime/transport/Transport.ts"
import { makeTransportTls } from "../support/network/certificates.ts"
import {
  ConnectionRecorder,
  connectPair,
  findFreeAddress,
  listen,
  makeHostServices
} from "../support/network/connections.ts"
import { makeMemoryNetwork } from "../support/network/memoryTransport.ts"
import { findFreePorts } from "../support/processes/program.ts"

/** The length is not a power of two, so that the blocks of a frame differ from each other. */
const PATTERN = Uint8Array.from({ length: 251 }, (_, i) => i)
const frame = (length: number): Packet => ({ frame: Buffer.alloc(length, PATTERN) })
/** Many tests end with a connection open, so shorten the time that a listener waits on shutdown. */
const limits = { ...LIMITS, shutdownMs: 100 }
const SIZES = [0, 1, 127, 128, 16_383, 16_384, 70_000, LIMITS.batchBytesMax]

const dials = (scheme: string, transport: Transport["Service"]): Transport["Service"] => ({
  ...transport,
  dial: (at, events) => transport.dial(`${scheme}://${at}`, events)
})

describe.each([
  ["memory", () => makeMemoryNetwork().transport],
  ["http2", () => makeConnectTransport(limits)],
  ["tls", () => dials("https", makeConnectTransport(limits, makeTransportTls()))],
  ["tcp", () => dials("tcp", makeConnectTransport(limits))]
])("Transport over %s", (_, make) => {
  it("delivers frames of every size intact and in order, in both directions", async () => {
    const { near, far, dialled, accepted } = await connectPair(make())
    for (const size of SIZES) {
      dialled.send(frame(size))
      accepted.send(frame(size))
    }
    for (const side of [near, far]) {
      await side.until(() => side.packets.length === SIZES.length + 1)
      const got = side.packets.slice(1)
      for (const [i, size] of SIZES.entries())
        assert.isTrue(Buffer.from(got[i]!.frame).equals(frame(size).frame))
    }
  })

  it("closes a connection that sends an oversized frame before authenticating", async () => {
    for (const size of [HANDSHAKE_FRAME_BYTES_MAX, HANDSHAKE_FRAME_BYTES_MAX + 30]) {
      const { near, far, dialled } = await connectPair(make(), false)
      dialled.send(frame(size))
      await far.until(() => far.packets.length + far.closes.length === 2)
      if (size === HANDSHAKE_FRAME_BYTES_MAX) continue
      assert.match(far.closes[0]!, /message is too large: [0-9]+ bytes/)
      await near.until(() => near.closes.length === 1)
    }
  })

  it("reports its backlog, and signals when the backlog has drained", async () => {
    const { near, far, dialled } = await connectPair(make())
    await near.until(() => near.drains === 1)
    // A plain TCP socket accepts part of the data immediately, so send several frames.
    const sent = 5
    for (let i = 0; i < sent; i++) dialled.send(frame(LIMITS.batchBytesMax / 2))
    assert.isAbove(dialled.backlogBytes, LIMITS.batchBytesMax / 2)
    assert.strictEqual(near.drains, 1)
    await near.until(() => near.drains > 1)
    assert.strictEqual(dialled.backlogBytes, 0)
    await far.until(() => far.packets.length === sent + 1)
  })

  it("flushes on close, and notifies each side once and asynchronously", async () => {
    for (const closer of ["dialled", "accepted"] as const) {
      const pair = await connectPair(make())
      const { near, far } = pair
      const local = closer === "dialled" ? near : far
      const remote = closer === "dialled" ? far : near
      pair[closer].send(frame(LIMITS.batchBytesMax))
      pair[closer].close()
      assert.deepEqual(local.closes, [])
      pair[closer].send(frame(1))
      await remote.until(() => remote.closes.length > 0)
      await local.until(() => local.closes.length > 0)
      assert.strictEqual(remote.packets[1]?.frame.length, LIMITS.batchBytesMax)
      assert.strictEqual(remote.packets.length, 2)
      assert.deepEqual([local.closes.length, remote.closes.length], [1, 1])
    }
  })

  it("reports a refused connection asynchronously", async () => {
    const near = new ConnectionRecorder()
    make().dial(await findFreeAddress(), near.events)
    assert.deepEqual(near.closes, [])
    await near.until(() => near.closes.length > 0)
    assert.deepEqual(near.closes, ["connection refused"])
  })

  it("fails to listen on an address that is already in use", async () => {
    const transport = make()
    const at = await findFreeAddress()
    await listen(transport, at, () => new ConnectionRecorder().events)
    const second = transport.listen(
      at,
      makeHostServices(() => new ConnectionRecorder().events)
    )
    const { reason } = await Effect.runPromise(Effect.flip(second))
    assert.strictEqual(reason, "address already in use")
  })

  it("keeps existing connections but refuses new ones after stopAccepting", async () => {
    const transport = make()
    const { listener, dialled, far, at } = await connectPair(transport)
    listener.stopAccepting()
    const other = new ConnectionRecorder()
    transport.dial(at, other.events)
    await other.until(() => other.closes.length > 0)
    dialled.send(frame(9))
    await far.until(() => far.packets.length === 2)
  })

  it("closes connections and frees the address when the listener closes", async () => {
    const transport = make()
    const { listener, near, far, at } = await connectPair(transport)
    await Effect.runPromise(listener.close)
    await near.until(() => near.closes.length > 0)
    await far.until(() => far.closes.length > 0)
    await listen(transport, at, () => new ConnectionRecorder().events)
  })
})

it("the HTTP/2 transport notifies a dialer of a shutdown but keeps its stream open", async () => {
  const { near, far, listener, dialled, accepted } = await connectPair(makeConnectTransport(limits))
  listener.stopAccepting()
  await near.until(() => near.departures.length > 0)
  assert.deepEqual(near.departures, ["the peer is not accepting new streams"])
  dialled.send(frame(9))
  accepted.send(frame(10))
  await far.until(() => far.packets.length === 2)
  await near.until(() => near.packets.length === 2)
  dialled.close()
  await near.until(() => near.closes.length > 0)
  assert.deepEqual([near.departures.length, near.closes.length], [1, 1])
})

it("the in-memory transport notifies a dialer once that its peer is leaving", async () => {
  const network = makeMemoryNetwork()
  const { near, far, dialled, at } = await connectPair(network.transport)
  network.goAway(at, "a proxy is reloaded")
  network.goAway(at, "again")
  assert.deepEqual([near.departures, far.departures], [["a proxy is reloaded"], []])
  dialled.send(frame(9))
  await far.until(() => far.packets.length === 2)
})

it("the HTTP/2 transport can dial a standard Connect server", async () => {
  const port = (await findFreePorts(1))[0]!
  const got: Array<number> = []
  const server = createServer(
    connectNodeAdapter({
      routes: (router) =>
        router.service(Peer, {
          async *link(requests) {
            for await (const { frame } of requests) {
              got.push(frame.length)
              yield { frame }
            }
          }
        })
    })
  )
  await new Promise<void>((resolve) => server.listen(port, "127.0.0.1", resolve))
  onTestFinished(() => void server.close())
  const near = new ConnectionRecorder()
  const connection = makeConnectTransport(limits).dial(`127.0.0.1:${port}`, near.events)
  connection.markAuthenticated()
  for (const size of SIZES) connection.send(frame(size))
  await near.until(() => near.packets.length === SIZES.length)
  assert.deepEqual(got, SIZES)
  connection.close()
  await near.until(() => near.closes.length > 0)
})

it("a listener accepts HTTP/2 and plain TCP links on the same port", async () => {
  const transport = makeConnectTransport(limits)
  const { at, dialled, far } = await connectPair(transport)
  const other = new ConnectionRecorder()
  const plain = transport.dial(`tcp://${at}`, other.events)
  plain.send(frame(1))
  dialled.send(frame(9))
  await far.until(() => far.packets.length === 3)
  plain.close()
  await other.until(() => other.closes.length > 0)
})

it("a dialer reports a server that is not a Quorate node", async () => {
  const port = (await findFreePorts(1))[0]!
  const server = createServer((_, response) => {
    response.writeHead(404)
    response.end()
  })
  await new Promise<void>((resolve) => server.listen(port, "127.0.0.1", resolve))
  onTestFinished(() => void server.close())
  const near = new ConnectionRecorder()
  makeConnectTransport(limits).dial(`127.0.0.1:${port}`, near.events)
  await near.until(() => near.closes.length > 0)
  assert.match(near.closes[0]!, /unexpected HTTP status 404: .* is not a Quorate node/)
  const before = new ConnectionRecorder()
  forceHttp2(makeConnectTransport(limits)).dial(`tcp://127.0.0.1:${port}`, before.events)
  await before.until(() => before.closes.length > 0)
  assert.deepEqual(before.closes, near.closes)
  const plain = new ConnectionRecorder()
  const dialled = makeConnectTransport(limits).dial(`tcp://127.0.0.1:${port}`, plain.events)
  dialled.send(frame(9))
  await plain.until(() => plain.closes.length > 0)
  assert.match(
    plain.closes[0]!,
    /before the link was established; if a proxy .* set "transport": "http2"/
  )
})
