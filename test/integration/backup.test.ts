/** Backs up and restores clusters and groups whose nodes run in the test's own process. */
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { Layer } from "effect"
import { StateMachine } from "quorate"
import { HetPaxos, hetpaxos } from "quorate/hetpaxos"
import { Paxos, paxos } from "quorate/paxos"
import * as Kv from "quorate/paxos/kv"
import { NodeGroup } from "quorate/platform-node"
import { describe, expect, it } from "vitest"
import { log } from "../../apps/hetpaxos/log.ts"
import { Log } from "../../gen/hetpaxos/v1/log_pb.ts"
import { Paxos as PaxosService } from "../../gen/paxos/v1/paxos_pb.ts"
import { Backup } from "../../gen/quorate/v1/backup_pb.ts"
import { ROOT } from "../repository/sources.ts"
import { runQuorate, runRecover } from "../support/cli.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { stopAll, waitForAll } from "../support/sockets/cluster.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"
import { setUpStore, startWriters } from "../support/sockets/storeCluster.ts"

const STATUS_INTERVAL_MS = 100

describe("a cluster's backup", () => {
  it("is a consistent snapshot, whose restore reuses no revision or old member", async () => {
    const cluster = await setUpStore(3)
    const file = cluster.path("backup")
    const put = async () => {
      const { runPromise } = await cluster.connectLayer(Paxos.layer, 3)
      return (await runPromise(Kv.submit(Kv.put("~", ""), LONG_TIMEOUT))).revision
    }
    const old = await cluster.bootstrap(3)
    // The second backup must replace the first one, in the nodes and in the file.
    expect(await cluster.quorate(3, "backup", file)).toMatchObject({ code: 0 })
    const writers = startWriters(await cluster.connect(3))
    await writers.waitForProgress()
    const before = [...writers.acknowledged]
    const { stdout } = await cluster.quorate(3, "backup", file)
    expect(stdout).toMatch(/^backed up \d+ bytes at index \d+\n$/)
    const during = writers.acknowledged.length
    await writers.waitForProgress()
    await writers.stop()
    let tokenMax = await put()
    await stopAll(old)

    // Restoring the same file again must also outrun the tokens of the first restored cluster.
    for (const disk of ["b", "c"]) {
      const out = cluster.path(`${disk}-1`)
      const restored = runRecover([
        "--backup",
        file,
        "--out",
        out,
        "--address",
        cluster.addresses[0]!
      ])
      expect(restored).toMatchObject({ code: 0 })
      const first = cluster.start(1, 3, disk)
      await first.started
      // These two were a quorum of the old cluster.
      const returning = [2, 3].map((id) => cluster.start(id, 3))
      await eventually(async () => {
        const { stdout } = await cluster.quorate(3, "status")
        expect(stdout.match(/belongs to another cluster/g)).toHaveLength(2)
      }, STATUS_INTERVAL_MS)
      await stopAll(returning)
      const empty = [2, 3].map((id) => cluster.start(id, 3, disk))
      await waitForAll(empty)

      const keys = await (await cluster.connect(3)).listKeys()
      expect(keys).toEqual(expect.arrayContaining(before))
      // Each of the three writers may have had one write in flight.
      expect(keys.length).toBeLessThanOrEqual(during + 3)
      const previous = keys.map((key) => `${key[0]}${Math.max(0, Number(key.slice(1)) - 1)}`)
      expect(keys).toEqual(expect.arrayContaining(previous))
      const token = await put()
      expect(token).toBeGreaterThan(tokenMax)
      tokenMax = token
      await stopAll([first, ...empty])
    }
  })
})

/** Creates a group that admits any client, and has the operator `olga`. */
const makeGroup = async (options: Parameters<typeof SocketGroup.make>[0]) => {
  const access = { security: "encrypted", clients: "any" } as const
  const group = await SocketGroup.make({ durable: true, keys: true, ...access, ...options })
  group.update({ operators: [group.makeKey("olga")] })
  const file = join(group.folder, "backup")
  const backUp = (...flags: Array<string>) =>
    runQuorate(["backup", "--group", group.groupFile, "--key", group.keyFile("olga"), ...flags])
  return { group, file, backUp }
}

/** Stops all nodes, and gives them new keys and data directories. */
const replaceMembers = async (group: SocketGroup): Promise<void> => {
  await Promise.all(group.ids.map((id) => group.stop(id)))
  for (const id of group.ids) rmSync(group.dataDir(id), { recursive: true })
  const nodes = group.config.nodes.map((node) => ({ ...node, key: group.createDataDir(node.id) }))
  group.update({ nodes })
}

/** Restores a member, and returns its new group file. */
const restore = (group: SocketGroup, id: number, file: string, timeMs: number): string => {
  const out = group.dataDir(id)
  const time = new Date(timeMs).toISOString()
  const member = ["--group", group.groupFile, `--id=${id}`, "--time", time]
  expect(runRecover(["--backup", file, "--out", out, ...member])).toMatchObject({ code: 0 })
  return `${out}.json`
}

describe("a group's backup", () => {
  it("restores Heterogeneous Paxos, but no member with another time or protocol", async () => {
    const { learners, agree } = JSON.parse(
      readFileSync(`${ROOT}apps/hetpaxos/payments.json`, "utf8")
    )
    const { group, file, backUp } = await makeGroup({
      size: 5,
      faults: "byzantine",
      learners,
      agree
    })
    const { append, get } = StateMachine.client(Log, HetPaxos, LONG_TIMEOUT)
    const connect = (groupFile: string) =>
      group.makeRuntime(Layer.provide(HetPaxos.layer, NodeGroup.layerFile(groupFile))).runPromise
    await Promise.all(group.ids.map((id) => group.deploy(id, hetpaxos(log))))
    const old = connect(group.groupFile)
    await old(append({ text: "kept" }))
    expect(await backUp(file)).toMatchObject({ code: 0 })
    await old(append({ text: "lost" }))

    await replaceMembers(group)
    const nowMs = Date.now()
    const files = group.ids.map((id) => restore(group, id, file, id === 5 ? nowMs + 1 : nowMs))
    const groupFile = files[0]!
    await expect(group.deploy(5, hetpaxos(log), { groupFile })).rejects.toThrow(
      "check that the data directory belongs to this group"
    )
    await Promise.all([1, 2, 3, 4].map((id) => group.deploy(id, hetpaxos(log), { groupFile })))
    const restored = connect(groupFile)
    expect(await restored(get({ position: 1 }))).toMatchObject({ text: "kept" })
    expect(await restored(append({ text: "new" }))).toMatchObject({ position: 2 })

    const other = await SocketGroup.make({ size: 1, f: 0, durable: true })
    await expect(
      other.deploy(1, paxos(log), { groupFile: restore(other, 1, file, nowMs) })
    ).rejects.toThrow("a backup of hetpaxos.v1.HetPaxos, which this node does not run")
  })

  it("needs an operator, the nodes' protocol, a writable file and a quorum", async () => {
    const { group, file, backUp } = await makeGroup({ allowAnonymous: true })
    await Promise.all(group.ids.map((id) => group.deploy(id, paxos(log))))
    writeFileSync(file, "the previous backup")
    const names = readdirSync(group.folder)
    const fails = (stderr: RegExp) => ({
      code: 1,
      stdout: "",
      stderr: expect.stringMatching(stderr)
    })

    const stranger = await runQuorate(["backup", file, "--group", group.groupFile])
    expect(stranger).toEqual(fails(/^only operators may back up the state; use the secret/))
    // A member relays this call, and members are operators.
    const baseUrl = `http://${group.address(1)}`
    const standard = createClient(
      PaxosService,
      createConnectTransport({ baseUrl, httpVersion: "2" })
    )
    for (const method of [Backup.method.prepare, Backup.method.fetch]) {
      const result = await standard.read(StateMachine.encodeCall(method, { id: "a" }))
      expect(() => StateMachine.decodeResult(method, result)).toThrow("only operators may back up")
    }
    expect(await backUp(file, "--protocol=pbft")).toEqual(fails(/^the nodes do not run pbft; /))
    expect(await backUp(join(file, "below"))).toEqual(
      fails(/below: not a directory .* check the path/)
    )
    await Promise.all([group.stop(2), group.stop(3)])
    expect(await backUp(file, "--timeout=1s")).toEqual(fails(/^a backup needs a quorum: /))
    expect(readFileSync(file, "utf8")).toBe("the previous backup")
    expect(readdirSync(group.folder)).toEqual(names)
  })
})
