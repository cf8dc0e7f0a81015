/** A `quorate-replicated` service recovers from damaged disks, with real files and sockets. */

import { appendFileSync, existsSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { assert, describe, it, onTestFinished } from "vitest"
import type { MemberIdentity } from "../../../../src/platform-node/cluster/identity.ts"
import { eventually } from "../../../../test/support/eventually.ts"
import { findFreePorts, makeTempDir } from "../../../../test/support/processes/program.ts"
import { removePreallocated } from "../../../../test/support/storage/preallocated.ts"
import { logTo } from "../../../../test/support/telemetry/logLines.ts"
import { replicated } from "../../src/index.ts"
import { runRecover } from "../support/cli.ts"

const shop = replicated({
  name: "shop",
  state: () => ({ seats: [] as Array<string> }),
  commands: { book: ({ seats }, seat: string) => void seats.push(seat) }
})
const SEATS = ["seat-1", "seat-2", "seat-3", "seat-4", "seat-5", "seat-6"]
const LONG_TIMEOUT = { timeoutMs: 300_000 }

const edit = (file: string, change: (bytes: Buffer) => Uint8Array): void =>
  writeFileSync(file, change(readFileSync(file)))
const flip = (file: string, at: (bytes: Buffer) => number): void =>
  edit(file, (bytes) => bytes.with(at(bytes), bytes[at(bytes)]! ^ 4))

class Cluster {
  readonly warnings: Array<string> = []
  private readonly root = makeTempDir()
  private readonly nodes: ReadonlyArray<string>

  private constructor(ports: ReadonlyArray<number>) {
    this.nodes = ports.map((port) => `127.0.0.1:${port}`)
  }

  static async create(size = 3): Promise<Cluster> {
    return new Cluster(await findFreePorts(size))
  }

  /** Returns a stopped cluster in which every replica has persisted {@link SEATS}. */
  static async stopped(size = 3): Promise<Cluster> {
    const cluster = await Cluster.create(size)
    const replicas = await cluster.startAll()
    for (const seat of SEATS)
      for (const replica of replicas)
        await replica.commands.book(seat, { ...LONG_TIMEOUT, idempotencyKey: seat })
    await Promise.all(replicas.map((replica) => replica.stop()))
    return cluster
  }

  /** A path in a replica's data directory, whose parent does not exist at first. */
  path(self: number | string, ...names: ReadonlyArray<string>): string {
    return join(this.root, "data", `${self}`, ...names)
  }
  log(self: number): string {
    return this.path(self, `${self}`, "wal-0000000001")
  }
  corruptBooking(self: number, seat: string): void {
    flip(this.log(self), (bytes) => bytes.indexOf(seat))
  }
  place(self: number): MemberIdentity {
    return JSON.parse(readFileSync(this.path(self, "identity.json"), "utf8"))
  }
  /** The id is 4 unless an announcement timed out, in which case the replica takes a higher id. */
  assertIsNewMember(self: number): void {
    assert.isAbove(this.place(self).id, this.nodes.length)
  }

  async start(id: number, dataDir = this.path(id), signal?: AbortSignal) {
    const logger = logTo(this.warnings)
    const replica = await shop.start({ nodes: this.nodes, id, dataDir, logger, signal })
    onTestFinished(() => replica.stop())
    return replica
  }
  startAll() {
    return Promise.all(this.nodes.map((_, at) => this.start(at + 1)))
  }
  async warns(pattern: RegExp, count = 1): Promise<void> {
    await eventually(() =>
      assert.lengthOf(
        this.warnings.filter((line) => pattern.test(line)),
        count
      )
    )
  }
}

const DAMAGE: Record<string, (cluster: Cluster) => void> = {
  "a flipped bit in its log": (cluster) => cluster.corruptBooking(2, "seat-3"),
  "a flipped bit in identity.json": (cluster) =>
    flip(cluster.path(2, "identity.json"), (bytes) => bytes.indexOf('"id":2') + 5),
  "a missing identity.json": (cluster) => rmSync(cluster.path(2, "identity.json")),
  "a corrupt epochs file": (cluster) => writeFileSync(cluster.path(2, "2", "epochs"), "{"),
  "a missing log": (cluster) => rmSync(cluster.log(2))
}

describe("a replica with a damaged disk", () => {
  it.each(Object.keys(DAMAGE))("rejoins as a new member after %s", async (name) => {
    const cluster = await Cluster.stopped()
    DAMAGE[name]!(cluster)
    const [first, damaged, third] = await cluster.startAll()
    await cluster.warns(/^data quarantined: /)
    cluster.assertIsNewMember(2)
    assert.isTrue(existsSync(cluster.path(2, "quarantine", "2")))
    await third!.read(() => {})
    // Without the first replica, a quorum needs the new member.
    await first!.stop()
    await damaged!.commands.book("seat-7", LONG_TIMEOUT)
    assert.deepEqual(damaged!.state.seats, [...SEATS, "seat-7"])
  })

  it("stays quarantined across a restart once a peer has proven its log stale", async () => {
    const cluster = await Cluster.stopped()
    edit(cluster.log(2), (bytes) => bytes.subarray(0, bytes.indexOf("seat-2")))
    const stop = new AbortController()
    const stale = cluster.start(2, undefined, stop.signal).then(() => "started", String)
    // Without replica 3 there is no majority to admit a new member, and no quorum for replica 1.
    const first = cluster.start(1)
    await cluster.warns(/^log tail truncated: .*wal-0000000001: discarded \d+ /)
    await cluster.warns(/^data quarantined: .* has received message/)
    stop.abort()
    assert.match(await stale, /abort/i)
    const { stdout } = runRecover(["--data-dir", cluster.path(2), "--out", cluster.path("out")])
    assert.match(stdout, /was quarantined: .* has received message/)
    // With its log deleted, only the marker can make the replica report the same cause again.
    rmSync(cluster.log(2))
    const [damaged] = await Promise.all([cluster.start(2), cluster.start(3), first])
    await cluster.warns(/^data quarantined: .* has received message/, 2)
    cluster.assertIsNewMember(2)
    assert.deepEqual(damaged.state.seats, SEATS)
  })

  it("logs a truncated tail and keeps its identity after a torn write", async () => {
    const cluster = await Cluster.stopped(1)
    removePreallocated(cluster.log(1))
    appendFileSync(cluster.log(1), "torn")
    const { stdout } = runRecover(["--data-dir", cluster.path(1), "--out", cluster.path("out")])
    assert.match(stdout, /Warning: log tail truncated: .* discarded 4 incomplete/)
    const replica = await cluster.start(1)
    await cluster.warns(/^log tail truncated: .*wal-0000000001: discarded 4 incomplete/)
    assert.deepEqual([cluster.place(1).id, replica.state.seats], [1, SEATS])
  })

  it("fails to start if it is the only replica, and recover refuses an empty salvage", async () => {
    const cluster = await Cluster.stopped(1)
    flip(cluster.log(1), () => 11)
    const failure = await cluster.start(1).then(() => "started", String)
    assert.match(
      failure,
      /at byte 0: write-ahead log is corrupt.*no other node exists.*quorate-replicated recover/
    )
    const { code, stderr } = runRecover([
      "--data-dir",
      cluster.path(1),
      "--out",
      cluster.path("out")
    ])
    assert.strictEqual(code, 1)
    assert.match(stderr, /no complete state precedes the corruption.*restore a backup/)
  })
})

describe("a service whose disks are all damaged", () => {
  it("waits instead of bootstrapping, and continues from a salvaged log", async () => {
    const cluster = await Cluster.stopped()
    for (const self of [1, 2, 3]) cluster.corruptBooking(self, `seat-${self + 1}`)
    const stop = new AbortController()
    const third = cluster.start(3, undefined, stop.signal).then(() => "started", String)
    const others = Promise.all([cluster.start(1), cluster.start(2)])
    await cluster.warns(/^data quarantined: /, 3)
    stop.abort()
    assert.match(await third, /abort/i)

    const out = cluster.path("recovered", "3")
    const { stdout, stderr } = runRecover(["--data-dir", cluster.path(3), "--out", out])
    assert.match(
      stdout || stderr,
      /Warning: .*wal-0000000001 at byte \d+: write-ahead log is corrupt/
    )
    const [, from, to] = /Missing: slots (\d+) to at least (\d+)\./.exec(stdout)!
    assert.isAtLeast(Number(to) - Number(from), 1)
    const replicas = [await cluster.start(3, out), ...(await others)]
    const states = await Promise.all(replicas.map((replica) => replica.read(({ seats }) => seats)))
    // The corrupt write of seat-4 may also have contained the decision for seat-3.
    const salvaged = SEATS.slice(0, states[0]!.includes("seat-3") ? 3 : 2)
    assert.deepEqual(states, [salvaged, salvaged, salvaged])
  })
})
