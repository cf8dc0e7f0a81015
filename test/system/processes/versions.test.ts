/** The promise of docs/do/change-a-group.md about versions. */
import { assert, it } from "vitest"
import { checkOutStore, storeIn } from "../../support/checkOut.ts"
import { eventually } from "../../support/eventually.ts"
import { fetchedParts, PaxosCluster } from "../../support/paxosCluster.ts"
import { Writers } from "../../support/paxosWriter.ts"
import { freePorts, Program } from "../../support/processes.ts"

/** The release before this one: its tag, or its commit. */
const BEFORE = "40b75a76"

/** Changes all replicas to a version while clients write. */
const changeTo = async (cluster: PaxosCluster, writers: Writers, folder: string | undefined) => {
  cluster.versionFolder = folder
  for (const id of cluster.ids) {
    await writers.more(50)
    assert.strictEqual((await cluster.program(id).stop("SIGTERM")).code, 0)
    await writers.more(50)
    await cluster.start(id)
  }
  await writers.more(50)
}
/** Runs a command as a client of another version. */
const runOf = async (folder: string, cluster: PaxosCluster, ...args: ReadonlyArray<string>) => {
  const command = [storeIn(folder), ...args, "--group", cluster.groupFile]
  return await new Program(process.execPath, command).ended
}
const endsAlike = async (cluster: PaxosCluster, writers: Writers): Promise<void> => {
  const client = cluster.client()
  for (const { key, value } of await writers.stop()) {
    const held = cluster.ids.map(() => value)
    assert.deepEqual(await client.everywhere(`get ${key}`), held, key)
  }
}

it("replicas change to the next version and back while clients write: nothing fails", async () => {
  const before = await checkOutStore(BEFORE)
  const cluster = await PaxosCluster.make()
  cluster.versionFolder = before
  await cluster.startAll("--init")
  const writers = await Writers.start(() => cluster.client())
  for (const folder of [undefined, before]) {
    await changeTo(cluster, writers, folder)
    assert.strictEqual(
      (await runOf(before, cluster, "put", "by", "an older client")).stdout,
      "ok\n"
    )
    assert.strictEqual((await runOf(before, cluster, "get", "by")).stdout, "an older client\n")
  }
  await endsAlike(cluster, writers)
})

it("so do replicas whose links were authenticated. Then no older client comes in", async () => {
  const before = await checkOutStore(BEFORE)
  const cluster = await PaxosCluster.withKeys("authenticated")
  cluster.versionFolder = before
  await cluster.startAll("--init")
  const writers = await Writers.start(() => cluster.client())
  await changeTo(cluster, writers, undefined)
  const { code, stdout, stderr } = await runOf(before, cluster, "put", "by", "an older client")
  assert.strictEqual(code, 1)
  assert.include(stdout + stderr, "older version of Quorate: update clients before nodes")
  await endsAlike(cluster, writers)
})

/** More than the sent log holds. */
const VALUES = 40

it("a replica fetches the state from replicas of the other version, and is ready", async () => {
  const before = await checkOutStore(BEFORE)
  const cluster = await PaxosCluster.withKeys("encrypted", { sentLogBytesMax: 8_388_608 })
  cluster.versionFolder = before
  await cluster.startAll("--init")
  const client = cluster.client()
  const returnAs = async (folder: string | undefined): Promise<void> => {
    await cluster.kill(3)
    for (let i = 0; i < VALUES; i++)
      assert.strictEqual(await client.execute(`put k${i} ${"v".repeat(262_000)}`), "ok")
    cluster.versionFolder = folder
    const [port] = await freePorts(1)
    await cluster.start(3, "--metrics", `${port}`)
    await eventually(async () => (await fetch(`http://127.0.0.1:${port}/readyz`)).ok)
    // Nodes of the old version are ready before they know that they lag.
    if (folder === undefined) assert.isAbove(await fetchedParts(port!), 0)
    else await eventually(async () => (await fetchedParts(port!)) > 0)
  }
  await returnAs(undefined)
  for (const id of [1, 2]) {
    assert.strictEqual((await cluster.program(id).stop("SIGTERM")).code, 0)
    await cluster.start(id)
  }
  await returnAs(before)
})
