/** A cluster recovers from damaged disks, with real files and sockets. */
import {
  appendFileSync,
  existsSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync
} from "node:fs"
import { describe, expect, it } from "vitest"
import { eventually } from "../support/eventually.ts"
import { stopAll, waitForAll } from "../support/sockets/cluster.ts"
import { setUpStore } from "../support/sockets/storeCluster.ts"
import { removePreallocated } from "../support/storage/preallocated.ts"

const KEYS = ["seat-1", "seat-2", "seat-3", "seat-4", "seat-5", "seat-6"]

const edit = (file: string, change: (bytes: Buffer) => Uint8Array): void =>
  writeFileSync(file, change(readFileSync(file)))
const flip = (file: string, at: (bytes: Buffer) => number): void =>
  edit(file, (bytes) => bytes.with(at(bytes), bytes[at(bytes)]! ^ 4))

/** Returns a stopped cluster in which every node has logged each of {@link KEYS} on its own. */
const setUpStopped = async (size: number) => {
  const cluster = await setUpStore(size)
  const getLog = (id: number) => cluster.path(`a-${id}/${id}/wal-0000000001`)
  const nodes = await cluster.bootstrap(size)
  const client = await cluster.connect(size)
  for (const key of KEYS) {
    await client.put(key)
    await eventually(() => nodes.every((_, i) => readFileSync(getLog(i + 1)).includes(key)))
  }
  await stopAll(nodes)
  const corruptPut = (id: number, key: string) => flip(getLog(id), (bytes) => bytes.indexOf(key))
  const readMemberId = (id: number): number =>
    JSON.parse(readFileSync(cluster.path(`a-${id}/identity.json`), "utf8")).id
  return { ...cluster, client, getLog, corruptPut, readMemberId }
}

const DAMAGE: Record<string, (cluster: Awaited<ReturnType<typeof setUpStopped>>) => void> = {
  "a flipped bit in its log": ({ corruptPut }) => corruptPut(2, "seat-3"),
  "a flipped bit in identity.json": ({ path }) =>
    flip(path("a-2/identity.json"), (bytes) => bytes.indexOf('"id":2') + 5),
  "a missing identity.json": ({ path }) => rmSync(path("a-2/identity.json")),
  "a corrupt epochs file": ({ path }) => writeFileSync(path("a-2/2/epochs"), "{"),
  "a missing log": ({ getLog }) => rmSync(getLog(2))
}

describe("a node with a damaged disk", () => {
  it.each(Object.keys(DAMAGE))("rejoins as a new member after %s", async (name) => {
    const cluster = await setUpStopped(3)
    DAMAGE[name]!(cluster)
    const nodes = cluster.startAll(3)
    await waitForAll(nodes)
    await cluster.logs(/data quarantined: /)
    expect(cluster.readMemberId(2)).toBeGreaterThan(3)
    expect(existsSync(cluster.path("a-2/quarantine/2"))).toBe(true)
    await eventually(async () => (await cluster.quorate(3, "status")).code === 0)
    // Without the first node, a quorum needs the new member.
    await nodes[0]!.stop()
    await cluster.client.put("seat-7")
    expect(await cluster.client.listKeys()).toEqual([...KEYS, "seat-7"])
  })

  it("stays quarantined across a restart once a peer has proven its log stale", async () => {
    const { start, logs, recover, client, getLog, readMemberId } = await setUpStopped(3)
    edit(getLog(2), (bytes) => bytes.subarray(0, bytes.indexOf("seat-2")))
    // Without node 3 there is no majority to admit a new member, and no quorum for node 1.
    const [first, stale] = [start(1, 3), start(2, 3)]
    await logs(/log tail truncated: .*wal-0000000001: discarded \d+ /)
    await logs(/data quarantined: .* has received message/)
    await stale.stop()
    expect(recover("a-2", "out").stdout).toMatch(/was quarantined: .* has received message/)
    // With its log deleted, only the marker can make the node report the same cause again.
    rmSync(getLog(2))
    await waitForAll([first, start(2, 3), start(3, 3)])
    await logs(/data quarantined: .* has received message/, 2)
    expect(readMemberId(2)).toBeGreaterThan(3)
    expect(await client.listKeys()).toEqual(KEYS)
  })

  it("logs a truncated tail and keeps its identity after a torn write", async () => {
    const { start, logs, recover, client, getLog, readMemberId } = await setUpStopped(1)
    removePreallocated(getLog(1))
    appendFileSync(getLog(1), "torn")
    expect(recover("a-1", "out").stdout).toMatch(/Warning: log tail truncated: .* discarded 4 /)
    await start(1, 1).started
    await logs(/log tail truncated: .*wal-0000000001: discarded 4 incomplete/)
    expect([readMemberId(1), await client.listKeys()]).toEqual([1, KEYS])
  })

  it("fails to start if it is the only node, and recover refuses an empty salvage", async () => {
    const { start, recover, getLog } = await setUpStopped(1)
    flip(getLog(1), () => 11)
    await expect(start(1, 1).started).rejects.toThrow(
      /at byte 0: write-ahead log is corrupt.*no other node exists.*quorate recover/
    )
    const advice = expect.stringMatching(/no complete state precedes the corruption.* a backup/)
    expect(recover("a-1", "out")).toMatchObject({ code: 1, stderr: advice })
  })
})

it("a cluster whose disks are all damaged waits, and continues from a salvaged log", async () => {
  const { start, startAll, quorate, logs, recover, client, corruptPut } = await setUpStopped(3)
  for (const id of [1, 2, 3]) corruptPut(id, `seat-${id + 1}`)
  const nodes = startAll(3)
  await logs(/data quarantined: /, 3)
  expect((await quorate(3, "bootstrap", "--timeout", "1s")).code).toBe(1)
  await nodes.pop()!.stop()

  const { stdout } = recover("a-3", "b-3")
  expect(stdout).toMatch(/Warning: .*wal-0000000001 at byte \d+: write-ahead log is corrupt/)
  const [, from, to] = /Missing: slots (\d+) to at least (\d+)\./.exec(stdout)!
  expect(Number(to)).toBeGreaterThan(Number(from))
  const salvaged = start(3, 3, "b")
  await waitForAll([salvaged, ...nodes])
  await eventually(async () => (await quorate(3, "status")).code === 0)
  await salvaged.stop()
  // The corrupt write of seat-4 may also have contained the decision for seat-3.
  expect([KEYS.slice(0, 2), KEYS.slice(0, 3)]).toContainEqual(await client.listKeys())
})

it("quorate recover rejects a path that is no data directory, and creates nothing", async () => {
  const { root, recover } = await setUpStore(1)
  const reason = expect.stringContaining("contains no identity.json")
  expect(recover("missing", "out")).toMatchObject({ code: 1, stderr: reason })
  expect(readdirSync(root)).toEqual([])
})
