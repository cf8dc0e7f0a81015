/** Kills the key-value store's processes. Acknowledged writes must survive and execute once. */
import { assert, it } from "vitest"
import { Prng } from "../../../src/base/prng.ts"
import { PaxosCluster } from "../../support/processes/paxosCluster.ts"
import { Writers } from "../../support/processes/paxosWriters.ts"

/** Checks that every replica has the values that the writers expect. */
const assertHeld = async (cluster: PaxosCluster, writers: Writers): Promise<void> => {
  const client = cluster.client()
  for (const { key, value } of await writers.stop()) {
    const held = await client.everywhere(`get ${key}`)
    assert.deepEqual(
      held,
      cluster.ids.map(() => value),
      key
    )
  }
}

const SEED = 20_261_121
const ROUNDS = 2

/** Kills all nodes in random order, so that the leader sometimes outlives a follower. */
const killAll = async (cluster: PaxosCluster, writers: Writers, random: Prng): Promise<void> => {
  const left = [...cluster.ids]
  const killed: Array<Promise<void>> = []
  while (left.length > 0) {
    const [id] = left.splice(random.below(left.length), 1)
    killed.push(cluster.kill(id!))
    // Writes can complete only while the leader and one follower are alive.
    if (left.length === 2 && left.includes(1)) await writers.more(1 + random.below(50))
  }
  await Promise.all(killed)
}

/**
 * Kills the leader while it has proposals that no other node has, and restarts it well before the
 * others. Clients then retry every call before the leader can know the outcome of its proposals.
 */
const killLeaderAmidProposals = async (cluster: PaxosCluster): Promise<void> => {
  await Promise.all([cluster.kill(2), cluster.kill(3)])
  await cluster.kill(1)
  await cluster.start(1)
  await Promise.all([cluster.start(2), cluster.start(3)])
}

it("acknowledged writes survive and execute once across repeated full crashes", async () => {
  const random = new Prng(SEED)
  const cluster = await PaxosCluster.make()
  await cluster.startAll()
  const writers = await Writers.start(() => cluster.client())
  for (let round = 1; round <= ROUNDS; round++) {
    await writers.more(random.below(400))
    if (round % 2 === 0) await killLeaderAmidProposals(cluster)
    else {
      await killAll(cluster, writers, random)
      await cluster.startAll()
    }
  }
  await writers.more(200)
  await assertHeld(cluster, writers)
}, 120_000)
