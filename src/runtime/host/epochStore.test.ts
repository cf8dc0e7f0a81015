/** Tests the on-disk stores of a node's epochs, including crashes between steps. */
import { existsSync, readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { assert, describe, it } from "vitest"
import { eventually } from "../../../test/support/eventually.ts"
import { makeTempDir } from "../../../test/support/processes/program.ts"
import { toHex } from "../../base/bytes.ts"
import { type Group, type GroupConfig, parseGroup } from "../../group/Group.ts"
import { decodePlan, type GroupPlan, toEpochPlan } from "../../group/groupPlan.ts"
import { FileDisk, openFileDisk } from "../../platform-node/files/fileDisk.ts"
import { EMPTY_MANIFEST } from "../../server/membership/membership.ts"
import { HANDOVER, makeStatement } from "../../wire/statement.ts"
import { EpochStore } from "./epochStore.ts"

const config = (epoch: number, ...ids: ReadonlyArray<number>): GroupConfig => ({
  group: "demo",
  epoch,
  faults: "crash",
  durable: true,
  nodes: ids.map((id) => ({ id, address: `127.0.0.1:${7000 + id}` }))
})
const makeGroup = (value: unknown): Group["Service"] => {
  const group = parseGroup(value, "test")
  if (!("system" in group)) throw group
  return group
}
const ONE = toEpochPlan(makeGroup(config(1, 1, 2, 3)))
const TWO = toEpochPlan(makeGroup(config(2, 2, 3, 4)))
const text = (bytes: Uint8Array) => new TextDecoder().decode(bytes)
const bytes = (it: string) => new TextEncoder().encode(it)

const CHAIN = [
  { certificate: makeStatement(HANDOVER, ONE, { next: TWO.encodedConfig }), plan: TWO }
]
const withLogs = (...live: ReadonlyArray<GroupPlan>) => ({
  ...EMPTY_MANIFEST,
  root: ONE,
  chain: CHAIN,
  opened: 2,
  live
})
const LOG = "wal-0000000001"

const diskAt = (directory: string): FileDisk => {
  const disk = openFileDisk({ directory, init: true })
  assert.instanceOf(disk, FileDisk)
  return disk as FileDisk
}
const storeAt = (disk: FileDisk): EpochStore => {
  const store = EpochStore.open(disk, "demo")
  assert.isTrue(store instanceof EpochStore)
  return store as EpochStore
}

describe("epoch descriptions", () => {
  it("are identical for equivalent group files", () => {
    const other = { ...config(1, 3, 1, 2), transport: "http2", f: 1 }
    assert.equal(text(toEpochPlan(makeGroup(other)).encodedConfig), text(ONE.encodedConfig))
  })

  it("round-trip the addresses, TLS settings, keys, security level and clients", () => {
    const key = (digit: string) => digit.repeat(64)
    const nodes = [1, 2, 3].map((id) => ({
      id,
      address: `[::1]:${7000 + id}`,
      tls: id === 2,
      key: key(String(id))
    }))
    const full = { ...config(7), security: "encrypted", clients: [key("b"), key("a")], nodes }
    const group = makeGroup(full)
    const read = decodePlan(toEpochPlan(group).encodedConfig, "demo")!.group
    assert.equal(toHex(read.digest), toHex(group.digest))
    assert.deepEqual([...read.addresses], [...group.addresses])
    assert.deepEqual(read.clients, group.clients)
    assert.equal(read.security, "encrypted")
    for (const clients of ["any", undefined] as const) {
      const { encodedConfig } = toEpochPlan(makeGroup({ ...full, clients }))
      assert.deepEqual(decodePlan(encodedConfig, "demo")!.group.clients, clients ?? new Set())
    }
    assert.equal(read.epoch, 7)
  })

  it("are rejected if they are malformed, non-canonical or for a different group", () => {
    const description = text(TWO.encodedConfig)
    assert.equal(decodePlan(TWO.encodedConfig, "demo")?.number, 2)
    assert.isUndefined(decodePlan(TWO.encodedConfig, "other"))
    for (const wrong of [
      "",
      "{",
      "null",
      `${description} `,
      description.replace('"epoch":2', '"epoch":0')
    ]) {
      assert.isUndefined(decodePlan(bytes(wrong), "demo"), wrong)
    }
    assert.isUndefined(decodePlan(Uint8Array.of(0xff), "demo"))
    assert.isUndefined(decodePlan(new Uint8Array(2_000_000), "demo"))
  })
})

describe("EpochStore", () => {
  it("keeps a removed client's requests valid until its epoch ends", () => {
    const [a, b] = ["a".repeat(64), "b".repeat(64)]
    const withClients = (epoch: number, clients: "any" | ReadonlyArray<string>) => {
      const nodes = config(epoch, 1).nodes.map((it) => ({ ...it, key: "1".repeat(64) }))
      return toEpochPlan(makeGroup({ ...config(epoch), faults: "byzantine", f: 0, nodes, clients }))
    }
    const disk = diskAt(join(makeTempDir(), "data"))
    for (const clients of [[a], [b], []]) storeAt(disk).save(withLogs(withClients(1, clients)))
    assert.includeMembers([...storeAt(disk).getRequesters(withClients(1, []))], [a, b])
    assert.notInclude([...storeAt(disk).getRequesters(withClients(2, [b]))], a)
    storeAt(disk).save(withLogs(withClients(2, "any")))
    assert.equal(storeAt(disk).getRequesters(withClients(2, [b])), "any")
    disk.close()
  })

  it.each([1, 2])(
    "reports data loss if it finds the log of epoch %i without a manifest",
    (epoch) => {
      const disk = diskAt(join(makeTempDir(), "data"))
      storeAt(disk).getDisk(epoch).create(LOG, bytes("words"))
      assert.include(EpochStore.open(disk, "demo"), {
        reason: "the file is missing",
        dataLoss: true
      })
      disk.close()
    }
  )

  it("unlists a log before it deletes it, and finishes the deletion after a crash", async () => {
    const folder = join(makeTempDir(), "data")
    const disk = diskAt(folder)
    const store = storeAt(disk)
    store.save(withLogs(ONE, TWO))
    for (const number of [1, 2]) store.getDisk(number).create(LOG, bytes("words"))
    const { remove } = disk
    Object.assign(disk, { remove: () => {} })
    store.save(withLogs(TWO))
    Object.assign(disk, { remove })
    assert.isTrue(existsSync(join(folder, LOG)))
    const { live, chain } = storeAt(disk).manifest
    assert.deepEqual([live.map(({ number }) => number), chain[0]!.plan.number], [[2], 2])
    await eventually(() => assert.deepEqual(disk.list(), ["epoch-2", "epochs"]))
    disk.close()
  })

  it("quarantines a log without overwriting files, even across a crash", () => {
    const disk = diskAt(join(makeTempDir(), "data"))
    const store = storeAt(disk)
    store.save(withLogs(ONE))
    disk.create(LOG, bytes("one"))
    const aside = store.quarantine(ONE)
    const { moveInto } = disk
    Object.assign(disk, { moveInto: () => {} })
    store.save(withLogs())
    Object.assign(disk, { moveInto })
    storeAt(disk)
    // This write was in flight while the log was being moved.
    disk.create(LOG, bytes("late"))
    storeAt(disk)
    assert.deepEqual(disk.list(), ["epochs", "quarantined-epochs"])
    assert.equal(readFileSync(join(aside, `${LOG}.later`), "utf8"), "late")
    const copy = storeAt(disk.openDirectory("quarantined-epochs"))
    assert.equal(text(copy.getDisk(copy.manifest.live[0]!.number).read(LOG)), "one")
    disk.close()
  })

  it("discards what an interrupted attempt to open an epoch has written", async () => {
    const disk = diskAt(join(makeTempDir(), "data"))
    const store = storeAt(disk)
    store.getDisk(2).create(LOG, bytes("two"))
    const deleted = new Promise((done) => store.discard(2, done))
    assert.deepEqual(store.getDisk(2).list(), [])
    assert.isUndefined(await deleted)
    store.save(withLogs(TWO))
    disk.openDirectory!("discarded-3")
    storeAt(disk)
    await eventually(() => assert.deepEqual(disk.list(), ["epoch-2", "epochs"]))
    disk.close()
  })

  it("rejects an epoch list that is corrupt or belongs to a different group", () => {
    const folder = join(makeTempDir(), "data")
    const disk = diskAt(folder)
    storeAt(disk).save(withLogs(TWO))
    const good = readFileSync(join(folder, "epochs"), "utf8")
    const foreign = EpochStore.open(disk, "other")
    assert.isFalse(foreign instanceof EpochStore)
    assert.notProperty(foreign, "dataLoss")
    for (const wrong of ["", "null", '{"opened":1}', good.replace('"opened":2', '"opened":1')]) {
      writeFileSync(join(folder, "epochs"), wrong)
      const corrupt = { reason: "metadata file is corrupt: checksum mismatch", dataLoss: true }
      assert.include(EpochStore.open(disk, "demo"), corrupt)
    }
    disk.close()
  })
})
