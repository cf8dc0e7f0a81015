/**
 * Members that `quorate recover` left behind come back with writes that the recovered cluster
 * lacks. Only one cluster continues and no data is deleted, regardless of which member dials. A
 * node that halts after its start ends its process, so those members run as `quorate-kv serve`.
 */
import { describe, expect, it } from "vitest"
import { eventually } from "../../support/eventually.ts"
import { KV } from "../../support/processes/processGroup.ts"
import { runSource } from "../../support/processes/program.ts"
import { stopAll } from "../../support/sockets/cluster.ts"
import { type StoreCluster, setUpStore, startWriters } from "../../support/sockets/storeCluster.ts"

/** Recovers a copy at the spare fourth address, and returns its running node and a client. */
const startCopy = async (cluster: StoreCluster, dataDir: string, disk: string) => {
  const result = cluster.recover(dataDir, `${disk}-1`, "--address", cluster.addresses[3]!)
  expect(result).toMatchObject({ code: 0 })
  const node = cluster.start(1, -1, disk)
  await node.started
  return { node, client: await cluster.connect(-1) }
}

describe.each([1, 3])("a cluster that was recovered from node %i alone", (survivor) => {
  const others = [1, 2, 3].filter((id) => id !== survivor)

  /** Returns a stopped cluster whose survivor has missed a write, and is recovered to disk `b`. */
  const setUpSplit = async () => {
    const cluster = await setUpStore(4)
    const nodes = await cluster.bootstrap(3)
    const client = await cluster.connect(3)
    await nodes[survivor - 1]!.stop()
    await client.put("missed")
    await stopAll(nodes)
    expect(cluster.recover(`a-${survivor}`, `b-${survivor}`)).toMatchObject({ code: 0 })
    return { ...cluster, client }
  }

  const expectReconnected = (cluster: StoreCluster, node: number | string) =>
    cluster.logs(`reconnected: node ${node} .* reached index \\d+, .* recovered from index \\d+`)

  /** Checks that an old member has logged both sides' indexes, and that its data can be read. */
  const expectQuarantined = async (cluster: StoreCluster, id: number, output: string) => {
    const aside = `a-${id}/${id}/quarantined-epochs`
    const path = cluster.path(aside)
    expect(output).toMatch(/data quarantined: .*from index \d+\) .* was at index \d+; /)
    expect(output).toContain(`its data was moved to ${path}`)
    expect(cluster.recover(`a-${id}`, "none").stderr).toContain(`pass --data-dir ${path}`)
    const copy = await startCopy(cluster, aside, `copy${id}`)
    expect(await copy.client.listKeys()).toContain("missed")
    await copy.node.stop()
  }

  it("quarantines returning members, and then admits them as new ones", async () => {
    const cluster = await setUpSplit()
    const recovered = cluster.start(survivor, 3, "b")
    await recovered.started
    const failures = await Promise.all(
      others.map((id) => cluster.start(id, 3).started.then(() => "started", String))
    )
    for (const [i, id] of others.entries()) {
      await expectReconnected(cluster, id)
      await expectQuarantined(cluster, id, failures[i]!)
    }
    // A quarantined node waits to join the cluster, like a node with an empty disk.
    await recovered.stop()
    const waiting = cluster.start(others[0]!, 3)
    await cluster.start(survivor, 3, "b").started
    await waiting.started
    await cluster.client.put("new")
    expect(await cluster.client.listKeys()).toEqual(["new"])
  })

  it("stops the old members if they resumed serving before it started", async () => {
    const cluster = await setUpSplit()
    const old = others.map((id) => runSource(KV, ["serve"], { env: cluster.getVariables(id, 3) }))
    for (const id of others) await eventually(async () => (await cluster.getState(id)) === "ready")
    await cluster.client.put("late")
    await cluster.start(survivor, 3, "b").started
    // The first member to reach the survivor may tell the other one, which then has no need to.
    await expectReconnected(cluster, `[${others.join("")}]`)
    for (const [i, id] of others.entries()) {
      const { code, stderr } = await old[i]!.ended
      expect(code, stderr).toBe(1)
      await expectQuarantined(cluster, id, stderr)
    }
    const client = await cluster.connect(3)
    await client.put("new")
    expect(await client.listKeys()).toEqual(["new"])
  })
})

it("a survivor that was killed under load keeps its writes, and empty nodes join it", async () => {
  const cluster = await setUpStore(3)
  const serve = (id: number, disk: string) =>
    runSource(KV, ["serve"], { env: cluster.getVariables(id, 3, disk) })
  const [first, ...quorum] = [1, 2, 3].map((id) => serve(id, "a"))
  expect(await cluster.quorate(3, "bootstrap")).toMatchObject({ code: 0 })
  // The second node has every acknowledged write, because the quorum needs it.
  await first!.stop("SIGKILL")
  const writers = startWriters(await cluster.connect(3))
  await writers.waitForProgress()
  await Promise.all(quorum.map((node) => node.stop("SIGKILL")))
  // The writes in flight have an unknown outcome.
  writers.stop().catch(() => {})

  expect(cluster.recover("a-2", "b-2")).toMatchObject({ code: 0 })
  for (const id of [1, 2, 3]) serve(id, "b")
  await cluster.waitForMembers(3)
  const client = await cluster.connect(3)
  const acknowledged = [...writers.acknowledged]
  expect(await client.listKeys()).toEqual(expect.arrayContaining(acknowledged))
})

it("a copy that was recovered at a different address does not affect the original", async () => {
  const cluster = await setUpStore(4)
  const [first, , third] = await cluster.bootstrap(3)
  const client = await cluster.connect(3)
  // The third node has this write, because the quorum needs it.
  await first!.stop()
  await client.put("before")
  await cluster.start(1, 3).started
  await third!.stop()
  const copy = await startCopy(cluster, "a-3", "copy")
  await copy.client.put("copy")
  await client.put("original")
  expect(await copy.client.listKeys()).toEqual(["before", "copy"])
  expect(await client.listKeys()).toEqual(["before", "original"])
})
