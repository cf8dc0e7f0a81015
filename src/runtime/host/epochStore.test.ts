/** Tests the on-disk stores of a node's epochs, including crashes between steps. */
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { assert, describe, it } from "vitest"
import { eventually } from "../../../test/support/eventually.ts"
import { makeTempDir } from "../../../test/support/processes/program.ts"
import { toHex } from "../../base/bytes.ts"
import { type Group, type GroupConfig, parseGroup } from "../../group/Group.ts"
import { decodePlan, toEpochPlan } from "../../group/groupPlan.ts"
import { FileDisk, openFileDisk } from "../../platform-node/files/fileDisk.ts"
import { EpochStore, FORGOTTEN_EPOCHS_MAX } from "./epochStore.ts"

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
    for (const clients of [[a], [b], []]) storeAt(disk).add(withClients(1, clients))
    assert.includeMembers([...storeAt(disk).getRequesters(withClients(1, []))], [a, b])
    assert.notInclude([...storeAt(disk).getRequesters(withClients(2, [b]))], a)
    storeAt(disk).add(withClients(2, "any"))
    assert.equal(storeAt(disk).getRequesters(withClients(2, [b])), "any")
    disk.close()
  })

  it("stores epoch 1 at the top of the data directory and later epochs in subdirectories", () => {
    const folder = join(makeTempDir(), "data")
    const disk = diskAt(folder)
    const store = storeAt(disk)
    assert.deepEqual([store.ended, store.live], [0, []])
    assert.equal(store.getDisk(1).path, folder)
    assert.equal(store.getDisk(2).path, join(folder, "epoch-2"))
    store.add(TWO)
    store.add(ONE)
    const later = storeAt(disk)
    assert.deepEqual(
      later.live.map(({ encodedConfig }) => text(encodedConfig)),
      [ONE, TWO].map(({ encodedConfig }) => text(encodedConfig))
    )
    disk.close()
  })

  it("keeps the recovery point when a later epoch ends", () => {
    const disk = diskAt(join(makeTempDir(), "data"))
    const store = storeAt(disk)
    store.end(ONE, () => {})
    store.recordRecovery(7)
    store.add(TWO)
    store.end(TWO, () => {})
    const { recovered } = storeAt(disk)
    assert.equal(recovered?.index, 7)
    assert.deepEqual(recovered?.digests.map(toHex), [toHex(ONE.group.digest)])
    disk.close()
  })

  it("persists that an epoch has ended before deleting its store", async () => {
    const folder = join(makeTempDir(), "data")
    const disk = diskAt(folder)
    const store = storeAt(disk)
    store.add(ONE)
    store.add(TWO)
    disk.create("wal-0000000001", bytes("words"))
    store.getDisk(2).create("wal-0000000001", bytes("words"))
    // Simulate a crash after the epoch list is written but before the store is deleted.
    const [removed, { remove }] = [[] as Array<string>, disk]
    Object.assign(disk, { remove: (name: string) => void removed.push(name) })
    store.end(ONE, () => {})
    assert.deepEqual(removed, ["wal-0000000001"])
    assert.include(readFileSync(join(folder, "epochs"), "utf8"), '"ended":1')
    Object.assign(disk, { remove })
    const later = storeAt(disk)
    assert.deepEqual([later.ended, later.digests], [1, [ONE.group.digest]])
    assert.deepEqual(
      later.live.map(({ number }) => number),
      [2]
    )
    while (readdirSync(folder).includes("wal-0000000001")) await new Promise(setImmediate)
    assert.isTrue(existsSync(join(folder, "epoch-2", "wal-0000000001")))
    assert.isUndefined(await new Promise((done) => later.end(TWO, done)))
    assert.isFalse(existsSync(join(folder, "epoch-2")))
    assert.equal(storeAt(disk).ended, 2)
    disk.close()
  })

  it("quarantines stores without overwriting files, even across a crash", async () => {
    const folder = join(makeTempDir(), "data")
    const disk = diskAt(folder)
    const store = storeAt(disk)
    const log = "wal-0000000001"
    store.add(ONE)
    store.add(TWO)
    disk.create(log, bytes("one"))
    store.getDisk(2).create(log, bytes("two"))
    // Simulate a crash after the epoch lists are written but before the store is moved.
    const { moveInto } = disk
    Object.assign(disk, { moveInto: () => {} })
    const aside = store.quarantine(ONE, () => {})
    Object.assign(disk, { moveInto })
    assert.isTrue(existsSync(join(folder, log)))
    assert.deepEqual([storeAt(disk).ended, readFileSync(join(aside, log), "utf8")], [1, "one"])
    // Simulate a write that was in flight while the store was being moved.
    disk.create(log, bytes("late"))
    const later = storeAt(disk)
    assert.equal(readFileSync(join(aside, log), "utf8"), "one")
    assert.equal(readFileSync(join(aside, `${log}.later`), "utf8"), "late")

    assert.isUndefined(await new Promise((done) => later.quarantine(TWO, done)))
    assert.deepEqual(disk.list(), ["epochs", "quarantined-epochs"])
    const copy = storeAt(disk.openDirectory("quarantined-epochs"))
    assert.deepEqual(
      copy.live.map(({ number }) => text(copy.getDisk(number).read(log))),
      ["one", "two"]
    )
    disk.close()
  })

  it("discards a canceled store only if a different epoch reuses its number", async () => {
    const disk = diskAt(join(makeTempDir(), "data"))
    const store = storeAt(disk)
    store.getDisk(2).create("wal-1", bytes("two"))
    store.cancel(TWO)
    store.discardConflicting(TWO, () => {})
    assert.deepEqual(store.getDisk(2).list(), ["wal-1"])

    const rival = toEpochPlan(makeGroup(config(2, 2, 3, 5)))
    const deleted = new Promise((done) => store.discardConflicting(rival, done))
    assert.deepEqual(store.getDisk(2).list(), [])
    assert.isUndefined(await deleted)
    assert.deepEqual([storeAt(disk).canceled, disk.list()], [[], ["epoch-2", "epochs"]])
    disk.close()
  })

  it("keeps a limited number of forgotten stores, until a later epoch ends", async () => {
    const disk = diskAt(join(makeTempDir(), "data"))
    const makePlan = (number: number) => toEpochPlan(makeGroup(config(number, 1, 2, 3)))
    const last = 2 + FORGOTTEN_EPOCHS_MAX
    const first = storeAt(disk)
    for (let number = 2; number <= last; number++) {
      first.getDisk(number)
      first.cancel(makePlan(number))
      first.forget(number, () => {})
    }
    const store = storeAt(disk)
    store.discardConflicting(makePlan(3), () => {})
    assert.includeMembers([...disk.list()], ["epoch-3", `epoch-${last}`])
    // A crash may have interrupted the deletion.
    store.getDisk(2)
    assert.deepEqual([store.mayHaveDeleted(2), store.mayHaveDeleted(3)], [true, false])

    store.end(makePlan(last - 1), () => {})
    await eventually(() => assert.deepEqual(disk.list(), ["epoch-2", `epoch-${last}`, "epochs"]))
    disk.close()
  })

  it("deletes a discarded store that a crash has left behind", async () => {
    const disk = diskAt(join(makeTempDir(), "data"))
    storeAt(disk).add(TWO)
    disk.openDirectory!("discarded-epoch-2")
    storeAt(disk)
    await eventually(() => assert.deepEqual(disk.list(), ["epochs"]))
    disk.close()
  })

  it("rejects an epoch list that is corrupt or belongs to a different group", () => {
    const folder = join(makeTempDir(), "data")
    const disk = diskAt(folder)
    storeAt(disk).add(TWO)
    const good = readFileSync(join(folder, "epochs"), "utf8")
    const foreign = EpochStore.open(disk, "other")
    assert.isFalse(foreign instanceof EpochStore)
    assert.notProperty(foreign, "dataLoss")
    for (const wrong of ["", "null", '{"ended":1}', good.replace('"ended":0', '"ended":1')]) {
      writeFileSync(join(folder, "epochs"), wrong)
      const corrupt = { reason: "metadata file is corrupt: checksum mismatch", dataLoss: true }
      assert.include(EpochStore.open(disk, "demo"), corrupt)
    }
    disk.close()
  })
})
