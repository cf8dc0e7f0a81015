/**
 * A replica that was down until its peers truncated their sent logs fetches a 34 MB snapshot. The
 * WAL limit is less than twice that size, so the replica must checkpoint earlier than it otherwise
 * would.
 */
import { readdirSync, statSync } from "node:fs"
import { join } from "node:path"
import { assert, it } from "vitest"
import { eventually } from "../../support/eventually.ts"
import { countFetchedChunks, PaxosCluster } from "../../support/processes/paxosCluster.ts"
import { findFreePorts } from "../../support/processes/program.ts"

const VALUES = 130
const CHARS = 262_000
const SMALL_LOGS = {
  logBytesMax: 50_331_648,
  logSegmentBytes: 12_582_912,
  sentLogBytesMax: 8_388_608
}

const logBytes = (cluster: PaxosCluster, id: number): number => {
  const folder = cluster.dataDir(id)
  return readdirSync(folder).reduce((sum, name) => sum + statSync(join(folder, name)).size, 0)
}

it("a replica serves the fetched state after a state transfer and after a restart", async () => {
  const cluster = await PaxosCluster.make({ limits: SMALL_LOGS })
  await cluster.startAll()
  await cluster.kill(3)
  const client = cluster.client()
  for (let i = 0; i < VALUES; i++) {
    const value = String.fromCharCode(97 + (i % 26)).repeat(CHARS)
    assert.strictEqual(await client.execute(`put k${i} ${value}`), "ok")
  }
  const [port] = await findFreePorts(1)
  await cluster.start(3, "--metrics", `${port}`)
  // Wait for the transfer, because node 3 does not reply to calls that the snapshot covers.
  await eventually(() => assert.isAbove(logBytes(cluster, 3), VALUES * CHARS))
  const answers = await client.everywhere("get k0")
  assert.deepEqual(
    answers.map((answer) => answer.length),
    [CHARS, CHARS, CHARS]
  )
  assert.isAbove(await countFetchedChunks(port!), 0)
  await cluster.kill(3)
  await cluster.start(3)
  assert.strictEqual((await client.everywhere("get k1"))[2], "b".repeat(CHARS))
  assert.deepEqual(await client.everywhere("del k1"), ["ok", "ok", "ok"])
})
