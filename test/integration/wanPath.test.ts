import { once } from "node:events"
import { type AddressInfo, connect, createServer } from "node:net"
import { expect, it } from "vitest"
import { WanEmulator } from "../../bench/harness/host/wan.ts"
import world from "../../bench/world.json" with { type: "json" }
import { checkSites, makeUplinks, WanPath } from "../../src/testing/simulator/network/sites.ts"

const near = {
  names: ["here", "there"],
  roundTripMs: [
    [0, 100],
    [100, 0]
  ]
}
const arrives = () => 0
const isLost = (below: number) => below - 1

it("WanPath delays bytes by half a round trip plus their transmission time", () => {
  expect(new WanPath(near, 0, 1).send(1e9, 7, arrives)).toBe(57)
  const slow = new WanPath({ ...near, mbitPerSec: 1 }, 0, 1)
  expect(slow.send(1250, 7, arrives)).toBe(67)
  expect(slow.send(1250, 7, arrives)).toBe(77)
  expect(slow.send(0, 100, arrives)).toBe(150)
})

it("WanPath shares a node's uplink, which a path that is held by a fault does not block", () => {
  const sites = { ...near, nodeMbitPerSec: 1 }
  const uplinks = makeUplinks(sites)
  const from = (node: number, site: number) => new WanPath(sites, 0, site, uplinks(node))
  expect(from(1, 1).send(1250, 0, arrives, 1000)).toBe(1050)
  expect(from(1, 1).send(1250, 0, arrives)).toBe(70)
  expect(from(1, 0).send(1250, 0, arrives)).toBe(30)
  expect(from(2, 1).send(1250, 0, arrives)).toBe(60)
})

it("the benchmark proxies share a node's uplink among all of its connections", async () => {
  const sites = { names: ["one"], roundTripMs: [[0]], nodeMbitPerSec: 1 }
  const wan = new WanEmulator()
  const server = createServer((socket) => socket.pipe(socket)).listen(0, "127.0.0.1")
  await once(server, "listening")
  const target = `127.0.0.1:${(server.address() as AddressInfo).port}`
  const echo = async (from: number | undefined, to: number) => {
    const [outbound, inbound] = [from, to].map((node) => ({ from: 0, to: 0, node }))
    const host = "127.0.0.1"
    const socket = connect(await wan.openProxy({ sites, host, target, outbound, inbound }), host)
    socket.write(new Uint8Array(6250))
    await once(socket, "data")
    socket.destroy()
  }
  const startMs = performance.now()
  await Promise.all([echo(1, 2), echo(undefined, 1), echo(undefined, 1), echo(undefined, 1)])
  server.close()
  wan.close()
  // Node 1 sends four times for 50 ms each. Separate uplinks would finish after 100 ms.
  expect(performance.now() - startMs).toBeGreaterThan(180)
})

it("WanPath delays a lost packet by one round trip, with head-of-line blocking", () => {
  const path = new WanPath({ ...near, loss: 0.01 }, 0, 1)
  expect(path.send(1, 0, isLost)).toBe(150)
  expect(path.send(1, 10, arrives)).toBe(150)
  expect(path.send(1, 110, arrives)).toBe(160)
})

it("WanPath applies the loss rate to each packet of a large write", () => {
  const after = (drawn: number) =>
    new WanPath({ ...near, loss: 0.01 }, 0, 1).send(146_000, 0, (below) => drawn * below)
  expect(after(0.99 ** 100 - 0.001)).toBe(50)
  expect(after(0.99 ** 100 + 0.001)).toBe(150)
})

it("checkSites rejects invalid round-trip times, loss rates and bandwidths", () => {
  checkSites(world)
  expect(() => checkSites({ ...world, names: ["Ireland"] })).toThrow("roundTripMs")
  expect(() => checkSites({ names: ["Ireland"] } as never)).toThrow("roundTripMs")
  expect(() => checkSites({ ...world, loss: 1 })).toThrow("loss")
  expect(() => checkSites({ ...world, mbitPerSec: 0 })).toThrow("mbitPerSec")
  expect(() => checkSites({ ...world, nodeMbitPerSec: 0 })).toThrow("nodeMbitPerSec")
})
