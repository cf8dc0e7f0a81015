/** `Cluster.layer` and the commands that manage a cluster, for each kind of group. */
import { cpSync, globSync, renameSync, rmSync } from "node:fs"
import { join } from "node:path"
import type { Layer } from "effect"
import { StateMachine } from "quorate"
import { describe, expect, it, onTestFinished } from "vitest"
import { Paxos, paxos } from "../../apps/paxos/protocol.ts"
import { pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { unwrapStorage, withoutRepairs } from "../../cli/epochDirectory.ts"
import { Store } from "../../gen/pbft/v1/applications_pb.ts"
import { Pbft } from "../../gen/pbft/v1/pbft_quorate.ts"
import type { GroupConfig } from "../../src/group/Group.ts"
import { readIdentity, saveIdentity } from "../../src/platform-node/cluster/identity.ts"
import { makeHttpCaller } from "../../src/platform-node/cluster/service.ts"
import { deriveKeys } from "../../src/platform-node/cluster/sharedSecret.ts"
import { openDirectory } from "../../src/platform-node/files/fileDisk.ts"
import { generateKey } from "../../src/platform-node/keys/nodeKeys.ts"
import { EpochStore } from "../../src/runtime/host/epochStore.ts"
import { Membership } from "../../src/server/membership/membership.ts"
import { runQuorate } from "../support/cli.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { SECRET, setUpCluster, stopAll, waitForAll } from "../support/sockets/cluster.ts"

const openStore = (path: string) =>
  unwrapStorage(EpochStore.open(withoutRepairs(openDirectory(path)), "store"))

const STORE = { name: "store", faults: "crash", durable: true } as const
const VALUE = "seven"
const ITEM = { key: "a", value: VALUE }
const KEY = { key: "a" }
const paxosStore = StateMachine.client(Store, Paxos, LONG_TIMEOUT)

describe.each([
  {
    faults: "crash" as const,
    sizes: { first: 3, grown: 5, last: 1 },
    protocol: paxos(store),
    client: Paxos.layer as Layer.Layer<any, any, any>,
    store: paxosStore as StateMachine.Client<typeof Store, any>
  },
  {
    faults: "byzantine" as const,
    sizes: { first: 4, grown: 5, last: 4 },
    protocol: pbft(store),
    client: Pbft.layer,
    store: StateMachine.client(Store, Pbft, LONG_TIMEOUT)
  }
])("a durable $faults cluster", ({ faults, sizes: { first, grown, last }, ...program }) => {
  const definition = { name: "store", faults, durable: true }

  it("bootstraps once, replaces a disk, grows and shrinks, and keeps its state", async () => {
    const cluster = await setUpCluster(program.protocol, definition, grown)
    const { addresses, start, quorate } = cluster
    const nodes = cluster.startAll(first)
    await cluster.logs(/contains no state; if this is a new cluster, .*npx quorate bootstrap/)
    const attempts = await Promise.all(
      addresses.slice(0, 2).map((at) => runQuorate(["bootstrap", "--nodes", at, "--json"]))
    )
    const { stdout } = await quorate(first, "bootstrap", "--json")
    expect(attempts).toMatchObject(Array(2).fill({ code: 0, stdout }))
    const { cluster: id } = JSON.parse(attempts[0]!.stdout)
    const client = await cluster.connect(program.client, first)
    await client.runPromise(program.store.put(ITEM))

    await waitForAll(nodes)
    await nodes[0]!.stop()
    expect((await quorate(first, "status")).stdout).toContain(`${addresses[0]}  unreachable`)
    nodes[0] = start(1, first, "b")
    await nodes[0].started
    for (let next = first + 1; next <= grown; next++) nodes.push(start(next, grown))
    await waitForAll(nodes)
    await eventually(async () => (await quorate(first, "status")).code === 0)
    const status = JSON.parse((await quorate(first, "status", "--json")).stdout)
    expect(status).toMatchObject({ cluster: id, nodes: Array(grown).fill({ state: "ready" }) })
    expect(await client.runPromise(program.store.get(KEY))).toMatchObject({ value: VALUE })

    const kept = addresses.slice(0, last).join(",")
    const removal = await quorate(last, "remove", "--keep", kept, "--timeout", "3m", "--json")
    expect(JSON.parse(removal.stdout).members.sort()).toEqual(addresses.slice(0, last).sort())
    await stopAll(nodes.slice(last))
    expect(await client.runPromise(program.store.get(KEY))).toMatchObject({ value: VALUE })
    expect((await quorate(last, "remove", addresses[0]!)).stderr).toContain("too few members")
  })
})

it.each([
  [
    "a mistyped address",
    1,
    (at: ReadonlyArray<string>) => ({ QUORATE_NODES: `${at[0]},127.0.0.1:1` })
  ],
  ["the ID of a healthy member", 3, () => ({ QUORATE_ID: "2" })]
])(
  "a node with %s changes nothing, and joins once that is corrected",
  async (_, size, getMistake) => {
    const { addresses, start, startAll, quorate, logs } = await setUpCluster(
      paxos(store),
      STORE,
      size + 1
    )
    startAll(size)
    await quorate(size, "bootstrap")
    const mistake = { ...getMistake(addresses), QUORATE_LISTEN: addresses[size] }
    const mistaken = start(size + 1, size + 1, "new", mistake)
    await logs(
      /cannot join: the members cannot reach node \d \(127.0.0.1:\d+\).*; correct this node's ID/
    )
    await mistaken.stop()
    const getStatus = async () => JSON.parse((await quorate(size, "status", "--json")).stdout)
    expect(await getStatus()).toMatchObject({ epoch: 1 })
    await start(size + 1, size + 1, "new").started
    expect(await getStatus()).toMatchObject({ epoch: 2, nodes: { length: size + 1 } })
  }
)

it("a second node with the first one's ID is told so, and not to bootstrap", async () => {
  const { addresses, start, startAll, quorate, logs } = await setUpCluster(paxos(store), STORE, 2)
  startAll(1)
  await quorate(1, "bootstrap")
  start(1, 2, "new", { QUORATE_LISTEN: addresses[1] })
  await logs(/cannot join: \S+ leads to this node, whose ID selects \S+; correct the ID/)
})

it("a node that dies after it has asked to join is not added", async () => {
  const { addresses, start, startAll, quorate } = await setUpCluster(paxos(store), STORE, 3)
  startAll(1)
  await quorate(1, "bootstrap")
  const call = makeHttpCaller({ shared: deriveKeys(SECRET)[0] })
  const { cluster, epoch } = await call(addresses[0]!)
  const group: GroupConfig = JSON.parse(epoch!.group)
  const dead = { id: 2, address: addresses[2], key: generateKey().publicKey }
  const value = JSON.stringify({ ...group, epoch: 2, nodes: [...group.nodes, dead] })
  await eventually(async () => {
    const { error } = await call(addresses[0]!, { cluster, step: { case: "change", value } })
    expect(error).toContain(`cannot reach node 2 (${dead.address})`)
  })
  await start(2, 2).started
  const { stdout } = await quorate(2, "status", "--json")
  expect(JSON.parse(stdout)).toMatchObject({ epoch: 2, nodes: Array(2).fill({ state: "ready" }) })
})

it("a cluster decides against a change that it has endorsed, once nobody asks for it", async () => {
  const { addresses, bootstrap, quorate } = await setUpCluster(paxos(store), STORE, 3)
  await bootstrap(3)
  const getStatus = async () => (await quorate(3, "status")).stdout
  // Every member records its endorsement, but none receives another's.
  const endorse = Membership.prototype["endorse"]
  const restore = () => void (Membership.prototype["endorse"] = endorse)
  onTestFinished(restore)
  Membership.prototype["endorse"] = function (...args) {
    endorse.apply(this, args)
    return []
  }
  await quorate(3, "remove", addresses[2]!, "--timeout", "1s")
  for (const nodes of [/epoch 2 \(nodes \d+, \d+\)/, /epoch 2 \(nodes \d+, \d+, \d+\)/])
    await eventually(async () => expect(await getStatus()).toMatch(nodes), 500)
  restore()
  await eventually(async () => {
    const { stdout } = await quorate(3, "status", "--json")
    expect(JSON.parse(stdout)).toMatchObject({ epoch: 2, nodes: Array(3).fill({ state: "ready" }) })
  }, 500)
})

it("a cluster that is not durable needs no bootstrap, and has a fixed size", async () => {
  const cluster = await setUpCluster(Bracha, { name: "rb", faults: "byzantine", durable: false }, 5)
  cluster.startAll(4)
  await cluster.logs(/tolerates faulty members, but not a stolen secret/)
  const client = await cluster.connect(ReliableBroadcast.layer, 4)
  const broadcast = ReliableBroadcast.use((it) => it.broadcast({ text: "hi" }, LONG_TIMEOUT))
  expect(await client.runPromise(broadcast)).toMatchObject({ text: "hi" })
  expect((await cluster.quorate(4, "bootstrap")).code).toBe(0)
  const { stderr } = await cluster.quorate(4, "remove", cluster.addresses[3]!)
  expect(stderr).toContain("membership changes require a durable group")
  await expect(cluster.start(5, 4).started).rejects.toThrow(
    "first add its address to QUORATE_NODES"
  )
})

it("an empty node reports that a cluster's protocol is not reconfigurable", async () => {
  const { spec, ...protocol } = paxos(store)
  const stateMachine = { ...spec.stateful!.stateMachine!, reconfigurable: false }
  const fixed = { ...protocol, spec: { ...spec, stateful: { ...spec.stateful!, stateMachine } } }
  const cluster = await setUpCluster(fixed, { name: "fixed", faults: "crash", durable: true }, 2)
  cluster.startAll(1)
  await cluster.quorate(1, "bootstrap")
  cluster.start(2, 2)
  await cluster.logs(/cannot join cluster .*: .* has no "reconfigurable" state machine/)
})

it.each([
  ["sentLogBytesMax=8M", /expected a name and a positive integer/],
  ["tickMs=1", /expected one of clientLinksMax, .*, got "tickMs"/],
  ["peerLaneBytesMax=1024", /must fit a leader's eight proposals/],
  ["sentLogBytesMax=1", /sentLogBytesMax must be/]
])("a node with the limits %s does not wait to join", async (limits, message) => {
  const cluster = await setUpCluster(paxos(store), STORE, 1)
  const { started } = cluster.start(1, 1, "a", { QUORATE_LIMITS: limits })
  await expect(started).rejects.toThrow(message)
})

it("a cluster's node runs with the limits of its environment", async () => {
  const cluster = await setUpCluster(paxos(store), STORE, 1)
  const { started } = cluster.start(1, 1, "a", { QUORATE_LIMITS: "clientLinksMax=1" })
  await cluster.logs(/waiting to join a cluster/)
  await Promise.all([started, cluster.quorate(1, "bootstrap")])
  const put = async (timeout: number) =>
    (await cluster.connect(Paxos.layer, 1)).runPromise(paxosStore.put(ITEM, { timeout }))
  await put(60_000)
  await eventually(() => expect(put(1_000)).rejects.toThrow(/too many connected clients/))
})

it("a waiting node locks its data directory", async () => {
  const cluster = await setUpCluster(paxos(store), STORE, 2)
  cluster.start(1, 2)
  await cluster.logs(/waiting to join a cluster/)
  const second = cluster.start(2, 2, "a", { QUORATE_DATA_DIR: cluster.path("a-1") })
  await expect(second.started).rejects.toThrow(/data directory is locked/)
})

it("a leftover volume prevents a bootstrap, and is named, until it is emptied", async () => {
  const cluster = await setUpCluster(paxos(store), STORE, 3)
  await stopAll(await cluster.bootstrap(3))
  const [leftover] = [cluster.start(3, 3), cluster.start(1, 3, "b"), cluster.start(2, 3, "b")]
  await cluster.logs(/started without their data, but \S+a-3 holds cluster .* empty this volume/)
  expect((await cluster.quorate(3, "bootstrap", "--timeout", "1s")).code).toBe(1)
  await leftover.stop()
  cluster.start(3, 3, "b")
  expect((await cluster.quorate(3, "bootstrap")).code).toBe(0)
})

it.each([
  ["an older", [1, 3]],
  ["a newer", [3, 1]]
])("%s volume that is a quorum by itself does not take over in a restart", async (_, sizes) => {
  const cluster = await setUpCluster(paxos(store), STORE, 3)
  for (const size of sizes)
    await stopAll(await cluster.bootstrap(size, size === 1 ? "lone" : "own"))
  cluster.start(1, 3, "lone")
  await cluster.logs(/lone-1 holds .*, whose list of nodes has grown: start the new nodes/)
  const second = cluster.start(2, 3, "own")
  await cluster.logs(/lone-1 may belong to another cluster/)
  await Promise.all([second.started, cluster.start(3, 3, "own").started])
  await cluster.logs(/lone-1 belongs to another cluster/)
})

describe("two of three members, whose list has grown to five,", () => {
  const restart = async (foreignSize: number) => {
    const cluster = await setUpCluster(paxos(store), STORE, 5)
    await stopAll(await cluster.bootstrap(-foreignSize, "foreign"))
    await stopAll(await cluster.bootstrap(3, "own"))
    cluster.start(5, 5, "foreign", { QUORATE_DATA_DIR: cluster.path(`foreign-${foreignSize}`) })
    const reachable = {
      address: cluster.addresses[4],
      state: expect.not.stringMatching("unreachable")
    }
    await eventually(async () => {
      const { stdout } = await cluster.quorate(5, "status", "--json")
      expect(JSON.parse(stdout).nodes).toContainEqual(expect.objectContaining(reachable))
    })
    return { ...cluster, members: [1, 2].map((id) => cluster.start(id, 5, "own").started) }
  }

  it("start beside the volume of a smaller cluster", async () => {
    await Promise.all((await restart(1)).members)
  })

  it("wait beside the volume of a larger cluster", async () => {
    await (await restart(5)).logs(/own-1 may belong to another cluster/)
  })
})

it("quorate recover finds the most advanced survivor, which the others then join", async () => {
  const cluster = await setUpCluster(paxos(store), STORE, 5)
  const old = await cluster.bootstrap(3)
  await old[2]!.stop()
  await (await cluster.connect(Paxos.layer, 3)).runPromise(paxosStore.put(ITEM))
  await stopAll(old)
  // A restart gives the stale member the newest files.
  const stale = cluster.start(3, 3)
  await eventually(async () => /epoch 1/.test((await cluster.quorate(3, "status")).stdout))
  await stale.stop()
  const recover = async (id: number) => {
    const [from, to] = [join(cluster.root, `a-${id}`), join(cluster.root, `b-${id}`)]
    const { stdout } = await runQuorate(["recover", "--data-dir", from, "--out", to])
    return Number(/Progress: epoch 1, (?:slots 1 to (\d+)|nothing applied)/.exec(stdout)![1] ?? 0)
  }
  expect(await recover(2)).toBeGreaterThan(await recover(3))

  await cluster.start(2, 3, "b").started
  // Only one of five listed nodes responds.
  const client = await cluster.connect(Paxos.layer, 5)
  expect(await client.runPromise(paxosStore.get(KEY))).toMatchObject({ value: VALUE })
  expect((await cluster.quorate(5, "status")).stdout).toMatch(/ ready/)
  for (const id of [1, 3]) await cluster.start(id, 3, "c").started
  expect(await client.runPromise(paxosStore.get(KEY))).toMatchObject({ value: VALUE })
})

it("a recovery supersedes a change that the survivor has missed", async () => {
  const cluster = await setUpCluster(paxos(store), STORE, 4)
  const old = await cluster.bootstrap(3)
  await old[1]!.stop()
  old.push(cluster.start(4, 4))
  await old[3]!.started
  const client = await cluster.connect(Paxos.layer, 3)
  await client.runPromise(paxosStore.put(ITEM))
  await stopAll(old)
  const [from, to] = [join(cluster.root, "a-2"), join(cluster.root, "b-2")]
  await runQuorate(["recover", "--data-dir", from, "--out", to])
  await cluster.start(2, 4, "b").started
  await client.runPromise(paxosStore.put(ITEM))

  // The survivor has never heard of node 4, which here has yet to record that it has joined.
  const data = openDirectory(join(cluster.root, "a-4"))
  saveIdentity(data, { ...readIdentity(data).member!, hasJoined: false })
  await cluster.start(4, 4).started
  await expect(cluster.start(1, 4).started).rejects.toThrow("data quarantined: epoch 2 has ended")
  await cluster.start(1, 4).started
  expect(globSync("a-[14]/**/epoch-2", { cwd: cluster.root }).sort()).toEqual([
    "a-1/1/quarantined-epochs/epoch-2",
    "a-4/quarantine/4/epoch-2"
  ])
  const lost = ["--data-dir", join(data.path, "quarantine"), "--out", join(cluster.root, "lost")]
  expect((await runQuorate(["recover", ...lost])).stderr).toContain("requires --address")
  await client.runPromise(paxosStore.put(ITEM))
})

it.each([
  ["its manifest", "epochs"],
  ["its directory", ""]
])("a member that has yet to start gives up its key if its log loses %s", async (_, name) => {
  const cluster = await setUpCluster(paxos(store), STORE, 3)
  const nodes = await cluster.bootstrap(3)
  await nodes[0]!.stop()
  const data = openDirectory(join(cluster.root, "a-1"))
  saveIdentity(data, { ...readIdentity(data).member!, hasJoined: false })
  rmSync(join(data.path, "1", name), { recursive: true })
  await cluster.start(1, 3).started
  expect(readIdentity(data).member).toMatchObject({ id: 4, hasJoined: true })
})

it("a node that was removed during its first start waits until it is readmitted", async () => {
  const cluster = await setUpCluster(paxos(store), STORE, 4)
  await cluster.bootstrap(2)
  const joiner = cluster.start(3, 3)
  await joiner.started
  await joiner.stop()
  await cluster.start(4, 4).started
  // The joiner has learned of epoch 3 without opening it.
  const data = openDirectory(join(cluster.root, "a-3"))
  saveIdentity(data, { ...readIdentity(data).member!, hasJoined: false })
  const [own, other] = ["a-3/3", "a-4/4"].map((path) => openStore(join(cluster.root, path)))
  own!.save({ ...own!.manifest, chain: other!.manifest.chain })
  await cluster.quorate(4, "remove", cluster.addresses[2]!)
  cluster.lines.length = 0
  const removed = cluster.start(3, 4)
  await cluster.logs(/is no longer a member of the cluster/)
  await cluster.quorate(4, "readmit")
  await removed.started
  expect(cluster.lines.filter((line) => /node 3: group store, epoch/.test(line))).toHaveLength(1)
})

it("a copy of a member from before a change is quarantined, each time on its own", async () => {
  const cluster = await setUpCluster(paxos(store), STORE, 5)
  const nodes = await cluster.bootstrap(3)
  const [own, copy] = [join(cluster.root, "a-1"), join(cluster.root, "copy")]
  for (const size of [4, 5]) {
    await nodes[0]!.stop()
    cpSync(own, copy, { recursive: true })
    const current = cluster.start(1, size - 1)
    await current.started
    await cluster.start(size, size).started
    // The members of the old epoch would detect the copy by its missing messages.
    for (const path of globSync("a-*/[0-9]", { cwd: cluster.root })) {
      const getManifest = () => openStore(join(cluster.root, path)).manifest
      await eventually(() => expect(getManifest()).toMatchObject({ initial: [], live: [{}] }))
    }
    await current.stop()
    rmSync(own, { recursive: true })
    renameSync(copy, own)
    nodes[0] = cluster.start(1, size)
    await nodes[0].started
  }
  await cluster.logs(
    /data quarantined: .*data directory is stale: this node has already run epoch 2/
  )
  for (const name of ["quarantine", "quarantine-2"]) {
    const flags = ["--data-dir", join(own, name), "--out", join(cluster.root, name)]
    expect((await runQuorate(["recover", ...flags])).stderr).toContain("requires --address")
    expect((await runQuorate(["recover", ...flags, "--address", "127.0.0.1:1"])).code).toBe(0)
  }
})

it("a copy from the time of a single member is not ready, and then replaces itself", async () => {
  const cluster = await setUpCluster(paxos(store), STORE, 3)
  let first = cluster.start(1, 1)
  const restart = async (size: number, replace: () => void) => {
    await first.stop()
    replace()
    first = cluster.start(1, size)
    await first.started
  }
  await cluster.quorate(1, "bootstrap")
  await first.started
  const [own, copy] = [join(cluster.root, "a-1"), join(cluster.root, "copy")]
  await restart(1, () => cpSync(own, copy, { recursive: true }))
  for (const id of [2, 3]) await cluster.start(id, 3).started
  await restart(1, () => {
    rmSync(own, { recursive: true })
    renameSync(copy, own)
  })
  const status = await cluster.quorate(3, "status")
  expect(status).toMatchObject({ code: 1, stdout: expect.stringContaining("in an old epoch") })
  await restart(3, () => {})
  expect(readIdentity(openDirectory(own)).member).toMatchObject({ id: 4 })
})

it("a node whose withdrawal reaches no member gains no right to join again", async () => {
  const cluster = await setUpCluster(paxos(store), STORE, 3)
  const nodes = cluster.startAll(2)
  await cluster.quorate(2, "bootstrap")
  nodes.push(cluster.start(3, 3))
  await waitForAll(nodes)
  await stopAll(nodes)
  const data = openDirectory(join(cluster.root, "a-3"))
  saveIdentity(data, { ...readIdentity(data).member!, hasJoined: false })
  cluster.lines.length = 0
  const joiner = cluster.start(3, 3)
  await cluster.logs(/node 3: group store, epoch/)
  await joiner.stop()
  await cluster.logs(/failed to withdraw/)
  expect(readIdentity(data).member).not.toHaveProperty("hasWithdrawn")
})

it("a single node that has lost its manifest is not advised to recover", async () => {
  const cluster = await setUpCluster(paxos(store), STORE, 1)
  await stopAll(await cluster.bootstrap(1))
  rmSync(join(cluster.root, "a-1", "1", "epochs"))
  await expect(cluster.start(1, 1).started).rejects.toThrow(/so restore a backup(?! or run)/)
})
