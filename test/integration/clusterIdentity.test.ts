/** A cluster's nodes and clients that meet the wrong node, the wrong cluster or the wrong disk. */
import { once } from "node:events"
import { readdirSync } from "node:fs"
import { connect, createServer } from "node:net"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { Peers } from "../../src/platform-node/cluster/peers.ts"
import { splitHostPort } from "../../src/platform-node/http2/http2Sessions.ts"
import { Host } from "../../src/runtime/host/host.ts"
import { eventually } from "../support/eventually.ts"
import { stopAll, waitForAll } from "../support/sockets/cluster.ts"
import { setUpStore } from "../support/sockets/storeCluster.ts"

it("one empty node cannot answer for another during a bootstrap", async () => {
  const { addresses, start, quorate, logs } = await setUpStore(3)
  const alias = createServer((from) => {
    const to = connect(splitHostPort(addresses[1]!))
    for (const socket of [from, to]) socket.on("error", () => {})
    from.pipe(to).pipe(from)
  }).listen(splitHostPort(addresses[2]!))
  onTestFinished(() => void alias.close())
  await once(alias, "listening")
  for (const id of [1, 2]) start(id, 3)
  await logs(`misrouted address: ${addresses[2]} leads to .*${addresses[1]}`, 2)
  await eventually(async () => {
    const { stderr } = await quorate(3, "bootstrap", "--timeout", "1s")
    expect(stderr).toContain(`${addresses[2]} is not waiting to be bootstrapped (misrouted address`)
  })
})

describe("the volumes of another cluster", () => {
  it("neither serve nor disturb the members, and stay untouched", async () => {
    const cluster = await setUpStore(3)
    await stopAll(await cluster.bootstrap(3, "earlier"))
    await (await cluster.bootstrap(3))[2]!.stop()
    const listFiles = () => readdirSync(cluster.path("earlier-3"), { recursive: true })
    const files = listFiles()
    cluster.start(3, 3, "earlier")
    await cluster.logs(/data directory \S+earlier-3 belongs to another cluster/)
    await cluster.logs(/belongs to another cluster: .*check which node has the wrong volume/)
    await (await cluster.connect(3)).put("a")
    expect(await cluster.getState(3)).toBe("waiting")
    expect(listFiles()).toEqual(files)
    expect(cluster.lines.join("\n")).not.toContain("quarantined")
  })

  it("stay out although they are a quorum, even while the cluster is down", async () => {
    const cluster = await setUpStore(3)
    await stopAll(await cluster.bootstrap(3, "earlier"))
    const current = await cluster.bootstrap(1)
    for (const isUp of [true, false]) {
      if (!isUp) await stopAll(current)
      cluster.lines.length = 0
      const leftovers = [2, 3].map((id) => cluster.start(id, 3, "earlier"))
      for (const id of [2, 3]) {
        await cluster.logs(`data directory \\S+earlier-${id} belongs to another cluster`)
        expect(await cluster.getState(id)).toBe("waiting")
      }
      await stopAll(leftovers)
    }
  })

  it("stay out although they are newer, and one of them is a quorum by itself", async () => {
    const cluster = await setUpStore(3)
    await stopAll(await cluster.bootstrap(3))
    await stopAll(await cluster.bootstrap(-1, "newer"))
    await waitForAll([1, 2].map((id) => cluster.start(id, 3)))
    cluster.start(3, 3, "newer", { QUORATE_DATA_DIR: cluster.path("newer-1") })
    await cluster.logs(/data directory \S+newer-1 belongs to another cluster/)
    await (await cluster.connect(3)).put("a")
    expect(await cluster.getState(3)).toBe("waiting")
  })
})

it("the last running node with data reports that the others have lost theirs", async () => {
  const { bootstrap, start, logs } = await setUpStore(3)
  await stopAll((await bootstrap(3)).slice(1))
  for (const id of [2, 3]) start(id, 3, "b")
  await logs(/quorum lost: .* started without their data/)
})

it("replacing a disk produces no warning about the configuration", async () => {
  const cluster = await setUpStore(3)
  await (await cluster.bootstrap(3))[2]!.stop()
  using onLinkEnd = vi.spyOn(Host.prototype, "onLinkEnd")
  await cluster.start(3, 3, "b").started
  // The old epoch keeps dialing the former member, and reaches its replacement.
  await eventually(() => onLinkEnd.mock.calls.some(([, { text }]) => text.includes("mismatch")))
  await (await cluster.connect(3)).put("a")
  expect(cluster.lines.filter((line) => /mismatch|wrong_group/.test(line))).toEqual([])
})

it("an empty node at a new address replaces the member that its list lacks", async () => {
  const cluster = await setUpStore(4)
  const [first, second, third] = await cluster.bootstrap(3)
  const client = await cluster.connect(3)
  await second!.stop()
  await client.put("a")
  const moved = [0, 3, 2].map((i) => cluster.addresses[i]).join()
  await cluster.start(2, 3, "b", { QUORATE_NODES: moved }).started
  // This member still lists the old address.
  await first!.stop()
  await cluster.start(1, 3).started
  await third!.stop()
  await client.put("b")
  expect(await client.listKeys()).toEqual(["a", "b"])
})

it("quorate remove changes nothing when it is repeated", async () => {
  const { addresses, bootstrap, quorate } = await setUpStore(2)
  const [, second] = await bootstrap(2)
  const remove = () => quorate(1, "remove", addresses[1]!, "--json")
  const { stdout } = await remove()
  expect(JSON.parse(stdout).members).toEqual([addresses[0]])
  await second!.stop()
  const warning = expect.stringContaining(`${addresses[1]} is not a member`)
  expect(await remove()).toEqual({ code: 0, stdout, stderr: warning })
})

describe("a cluster's client", () => {
  it("stays with its cluster when its address leads to another", async () => {
    const cluster = await setUpStore(2)
    // A client ignores every epoch that is not higher than its own, so this cluster needs a second.
    const other = [...(await cluster.bootstrap(1, "other")), cluster.start(2, 2, "other")]
    await waitForAll(other)
    await stopAll(other)
    const own = await cluster.bootstrap(1)
    const client = await cluster.connect(1)
    await client.put("before")
    await stopAll(own)
    const restarted = cluster.startAll(2, "other")
    await waitForAll(restarted)
    // Each node has one `Peers`, and the client creates another whenever it asks for the members.
    using view = vi.spyOn(Peers.prototype, "view")
    await eventually(() => new Set(view.mock.contexts).size >= restarted.length + 2)
    await expect(client.put("during")).rejects.toThrow("host key mismatch")
    expect(await (await cluster.connect(2)).listKeys()).toEqual([])
    await stopAll(restarted)
    await cluster.start(1, 1).started
    // Calls fail with the last dial's error until the client has dialed again.
    await eventually(() => client.put("after"))
    expect(await client.listKeys()).toEqual(["after", "before"])
  })

  it("chooses the cluster of most of its addresses, or none", async () => {
    const cluster = await setUpStore(3)
    await Promise.all([cluster.bootstrap(1, "stray"), cluster.bootstrap(-2)])
    await (await cluster.connect(3)).put("a")
    expect(await (await cluster.connect(-2)).listKeys()).toEqual(["a"])
    // The command finds a cluster as a client does, but does not retry for ten seconds.
    expect((await cluster.quorate(2, "status")).stdout).toContain("belong to different clusters")
  })
})
