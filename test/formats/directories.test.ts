/** Starts clusters from the data directories and the backup of a release. See frozen.ts. */
import { cpSync, globSync, rmSync } from "node:fs"
import type { Layer } from "effect"
import { StateMachine } from "quorate"
import { describe, expect, it } from "vitest"
import { Paxos, paxos } from "../../apps/paxos/protocol.ts"
import { pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
import { BACKUP_VERSION } from "../../src/platform-node/Backup.ts"
import { WAL_VERSION } from "../../src/server/wal/format.ts"
import { METADATA_VERSION } from "../../src/server/wal/metadataFile.ts"
import { RECORD_VERSION } from "../../src/server/wal/recordCodec.ts"
import { runQuorate } from "../support/cli.ts"
import { LONG_TIMEOUT } from "../support/eventually.ts"
import { setUpCluster, stopAll, waitForAll } from "../support/sockets/cluster.ts"
import { removePreallocated } from "../support/storage/preallocated.ts"
import { findSample } from "./frozen.ts"

/** The directories record these addresses. `findFreePorts` never returns their ports. */
const ADDRESSES = [9_701, 9_702, 9_703, 9_704].map((port) => `127.0.0.1:${port}`)
const ITEMS = ["a", "b", "c"].map((key) => ({ key, value: `value of ${key}` }))

describe.each([
  {
    faults: "crash" as const,
    size: 3,
    protocol: paxos(store),
    layer: Paxos.layer as Layer.Layer<any, any, any>,
    client: StateMachine.client(Store, Paxos, LONG_TIMEOUT) as StateMachine.Client<
      typeof Store,
      any
    >
  },
  {
    faults: "byzantine" as const,
    size: 4,
    protocol: pbft(store),
    layer: Pbft.layer,
    client: StateMachine.client(Store, Pbft, LONG_TIMEOUT)
  }
])("a released $faults cluster", ({ faults, size, protocol, layer, client }) => {
  const setUp = () => setUpCluster(protocol, { name: "store", faults, durable: true }, ADDRESSES)
  type TestCluster = Awaited<ReturnType<typeof setUp>>

  /**
   * Runs a new cluster that holds the items, until `use` has finished. The cluster replaces a disk
   * halfway, so that it stores a certificate and an inherited state.
   */
  const withNewCluster = async (use: (cluster: TestCluster) => Promise<unknown>) => {
    const cluster = await setUp()
    const nodes = await cluster.bootstrap(size)
    const runtime = await cluster.connect(layer, size)
    await runtime.runPromise(client.put(ITEMS[0]!, { idempotencyKey: "first" }))
    await nodes.pop()!.stop()
    rmSync(cluster.path(`a-${size}`), { recursive: true })
    nodes.push(cluster.start(size, size))
    await waitForAll(nodes)
    for (const item of ITEMS.slice(1)) await runtime.runPromise(client.put(item))
    await use(cluster)
    await runtime.dispose()
    await stopAll(nodes)
    return cluster.root
  }

  const expectItems = async (cluster: TestCluster, running: number): Promise<void> => {
    await waitForAll(cluster.startAll(running))
    const runtime = await cluster.connect(layer, running)
    await runtime.runPromise(client.put({ key: "d", value: "new" }))
    for (const { key, value } of ITEMS)
      expect(await runtime.runPromise(client.get({ key }))).toMatchObject({ value })
    expect(globSync("*/quarantine*", { cwd: cluster.root })).toEqual([])
  }

  it("restarts from its data directories", async () => {
    const name = `${faults}-${METADATA_VERSION}.${WAL_VERSION}.${RECORD_VERSION}`
    const sample = await findSample(name, async (path) => {
      cpSync(await withNewCluster(async () => {}), path, { recursive: true })
      for (const lock of globSync(`${path}/**/lock`)) rmSync(lock)
      for (const segment of globSync(`${path}/**/wal-*`)) removePreallocated(segment)
    })
    const cluster = await setUp()
    cpSync(sample, cluster.root, { recursive: true })
    await expectItems(cluster, size)
  })

  it("is restored from its backup", async () => {
    const backup = await findSample(`${faults}-${BACKUP_VERSION}.backup`, (path) =>
      withNewCluster((cluster) => cluster.quorate(size, "backup", path))
    )
    const cluster = await setUp()
    const restored = faults === "crash" ? 1 : size
    const out = cluster.path("restored")
    const flags = ["--address", ADDRESSES.slice(0, restored).join(), "--out", out]
    expect(await runQuorate(["recover", "--backup", backup, ...flags])).toMatchObject({ code: 0 })
    for (let id = 1; id <= restored; id++) {
      const directory = restored === 1 ? out : `${out}/data-${id}`
      cpSync(directory, cluster.path(`a-${id}`), { recursive: true })
    }
    await expectItems(cluster, restored)
  })
})
