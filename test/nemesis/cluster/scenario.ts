/**
 * Clients read and write the key-value store while it runs as a cluster, whose nodes join, rejoin
 * and recover without a group file. Each node runs in its own network namespace if the machine
 * permits it. The clients reach both sides of a partition, which invites stale reads.
 */
import { spawnSync } from "node:child_process"
import { randomBytes, randomUUID } from "node:crypto"
import { join } from "node:path"
import * as Effect from "effect/Effect"
import { readText, submit } from "../../../apps/paxos/kv/client.ts"
import { type Data, put } from "../../../apps/paxos/kv/commands.ts"
import { findFreeAddresses } from "../../../bench/harness/host/freePorts.ts"
import { Machines } from "../../../tools/lib/machines.ts"
import * as faults from "../core/faults.ts"
import { integer, type ValuesOf } from "../core/options.ts"
import { type Scenario, STALL_MS } from "../core/run.ts"
import { type Faults, injectRandomFaults, makeRandomFaultOptions } from "../core/target.ts"
import { checkHistory, HISTORY_OPTIONS } from "../kv/history.ts"
import { readKeys, startWorkload } from "../kv/workload.ts"
import { StoreCluster, type StoreNode } from "./storeCluster.ts"

const NODES = 3
const HOUR_MS = 3_600_000
const BALLAST_BYTES = 500_000

/** Writes a key that the workload does not use. The history does not record the write. */
const writeUnrecorded = (key: string, value: Data) => submit(put(key, value), { timeout: STALL_MS })

const restart = async (node: StoreNode, skewMs = 0): Promise<void> => {
  await node.kill()
  node.clock.skewMs = skewMs
  await node.start()
}

const FAULTS: Faults<StoreCluster> = {
  kill: faults.kill,
  pause: faults.pause,
  partition: async (cluster) => {
    const { run } = cluster
    const victim = await cluster.pickLikelyLeader()
    const pairs = cluster
      .othersThan(victim)
      .flatMap((other) => [[victim, other] as const, [other, victim] as const])
    await cluster.partition(pairs, async () => {
      await run.until(`${victim.name} to become unready`, async () => !(await victim.isReady()))
      await run.clients.waitForProgress()
      await cluster.hold()
    })
  },
  "partition-one-way": (cluster) => {
    const [from, to] = cluster.run.random.shuffled(cluster.nodes)
    return cluster.partition([[from!, to!]], () => cluster.hold())
  },
  // Gives one node a wrong clock. A new leader reads the nodes' clocks, so the leader is restarted
  // to provoke an election while the wrong clock is in effect.
  "clock-skew": async (cluster) => {
    const { random } = cluster.run
    const victim = random.pick(cluster.nodes)
    await restart(victim, random.pick([-HOUR_MS, HOUR_MS, 24 * 365 * HOUR_MS]))
    const leader = await cluster.pickLikelyLeader()
    await restart(leader, leader.clock.skewMs)
    await cluster.settle()
    await restart(victim)
  },
  // Each node loses its disk as soon as the previous node reports that it is ready again.
  "lose-disks": async ({ run, nodes }) => {
    for (const node of run.random.shuffled(nodes)) {
      await node.kill()
      node.detachDisk()
      await node.start()
    }
  },
  // The survivor stops first and misses a write. The other two nodes then appear to be permanently
  // lost, so the cluster is rebuilt from the survivor's older data. Finally, the two nodes return,
  // and must set their newer data aside instead of serving or deleting it.
  "disaster-recovery": async (cluster) => {
    const { run } = cluster
    const survivor = run.random.pick(cluster.nodes)
    const others = cluster.othersThan(survivor)
    const lost = randomUUID()
    // A recovery may lose what the survivor has missed, so that must exclude the clients' writes.
    await run.clients.whileIdle(async () => {
      await cluster.waitForCatchUp()
      await survivor.kill()
      await cluster.asOperator(writeUnrecorded(lost, lost))
      await Promise.all(others.map((other) => other.kill()))
    })
    await cluster.quorate("recover", "--data-dir", survivor.detachDisk(), "--out", survivor.dataDir)
    await survivor.start()
    await run.clients.waitForProgress()

    // Restart the two nodes one at a time. Together they are a majority of the old members, so
    // they could otherwise serve the old state until one of them reached the survivor. A returning
    // node exits when it learns of the recovery, and rejoins at its next start.
    for (const other of others)
      await other
        .start()
        .catch((error) => (other.isRunning ? Promise.reject(error) : other.start()))
    const holdsLost = ({ dataDir }: StoreNode) =>
      spawnSync("grep", ["-rqF", lost, dataDir]).status === 0
    if (!others.some(holdsLost)) throw new Error("a lost write was deleted instead of quarantined")
    if ((await cluster.asOperator(readText(lost))) !== undefined)
      throw new Error("the recovered cluster serves a write that its survivor had missed")
  }
}

/** Bootstraps the cluster with a wrong clock on one node, which may become the first leader. */
const bootstrap = async (cluster: StoreCluster, megabytes: number): Promise<void> => {
  const first = cluster.nodes[0]!
  first.clock.skewMs = HOUR_MS
  await Promise.all([...cluster.nodes.map((node) => node.start()), cluster.quorate("bootstrap")])
  const keys = Array.from({ length: (megabytes * 1e6) / BALLAST_BYTES }, (_, i) => `ballast-${i}`)
  await cluster.asOperator(
    Effect.forEach(keys, (key) => writeUnrecorded(key, randomBytes(BALLAST_BYTES)))
  )
}

/** Replaces the whole cluster with one that is restored from a backup. */
const backUpAndRestore = async (cluster: StoreCluster): Promise<void> => {
  const { nodes, run } = cluster
  const file = join(run.dir, "store.backup")
  await cluster.quorate("backup", file)
  await Promise.all(nodes.map((node) => node.kill()))
  for (const node of nodes) node.detachDisk()
  const { dataDir, address } = run.random.pick(nodes)
  await cluster.quorate("recover", "--backup", file, "--out", dataDir, "--address", address)
  await Promise.all(nodes.map((node) => node.start()))
}

const OPTIONS = {
  ...makeRandomFaultOptions(FAULTS),
  megabytes: integer("Initial size of the store, in megabytes", 0, [0, 100]),
  ...HISTORY_OPTIONS
}

export const cluster: Scenario<ValuesOf<typeof OPTIONS>> = {
  summary: "Check linearizability of a cluster under partitions, wrong clocks and lost disks",
  options: OPTIONS,
  needsOwnNetwork: true,
  run: async (run, options) => {
    const { clients } = run
    const machines = await Machines.open(NODES)
    run.defer(() => machines.close())
    const probes = machines.canCut
      ? machines.addresses.map((address) => address.replace(/\d+$/, "9464"))
      : await findFreeAddresses(NODES)
    const store = new StoreCluster(run, machines, probes)
    await bootstrap(store, options.megabytes)

    const { keys } = startWorkload(clients, options.clients, (client) => store.connect(client))
    await store.settle()
    await restart(store.nodes[0]!)
    await injectRandomFaults(store, FAULTS, options)
    await clients.stop()

    await store.asOperator(readKeys(keys))
    await backUpAndRestore(store)
    await store.asOperator(readKeys(keys))
    checkHistory(run, options)
  }
}
