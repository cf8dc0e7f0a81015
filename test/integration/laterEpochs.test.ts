/** Each epoch has its own log, and its own group file that determines which clients may call. */

import { readFileSync } from "node:fs"
import { join } from "node:path"
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { paxos } from "quorate/paxos"
import { pbft } from "quorate/pbft"
import type { NodeGroup } from "quorate/platform-node"
import type { Reconfigurator } from "quorate/runtime"
import { assert, it } from "vitest"
import { put } from "../../apps/paxos/kv/commands.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_pb.ts"
import { FORGOTTEN_EPOCHS_MAX } from "../../src/runtime/host/epochStore.ts"
import type { ReplicaEpochs } from "../../src/runtime/host/replicaEpochs.ts"
import { EPOCHS_MAX } from "../../src/server/membership/epochs.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

/** Starts a single-node group. */
const start = async (first: object, options?: (port: number) => NodeGroup.MemberOptions) => {
  const node = await SocketGroup.make({ size: 1, f: 0, durable: true, keys: true })
  const { config: group } = node
  const groupFile = { ...group, ...first }
  const reconfigurator = await node.deploy(1, paxos(store), {
    groupFile,
    ...options?.(node.port(1))
  })
  return { node, address: node.address(1), group, publicKey: group.nodes[0]!.key!, reconfigurator }
}

it.each(["allowAnonymous", "clients"])("a new epoch bans anonymous calls via %s", async (field) => {
  const open = { clients: "any" } as const
  const { address, group, publicKey, reconfigurator } = await start({
    ...open,
    allowAnonymous: true
  })
  const transport = createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "2" })
  const plain = createClient(Paxos, transport)
  const write = () =>
    plain.submit(StateMachine.encodeOperation(store, put("key", "value")), LONG_TIMEOUT)
  await write()
  const closed = field === "clients" ? { clients: [publicKey] } : { allowAnonymous: false }
  await Effect.runPromise(reconfigurator.announce({ ...group, ...open, ...closed, epoch: 2 }))
  await Effect.runPromise(reconfigurator.activate(2))
  await eventually(() => assert.strictEqual(reconfigurator.epochs().at(-1)!.state, "active"))
  const outcome = await write().then(() => "done", String)
  assert.match(outcome, /anonymous clients are not allowed/)
})

it("a node on a public address rejects a new epoch that omits the keys", async () => {
  // A loopback address, in a form that the node treats as reachable from other machines.
  const listen = (port: number) => ({ listen: `[::ffff:127.0.0.1]:${port}` })
  const { address, group, reconfigurator } = await start({}, listen)
  const next = reconfigurator.announce({ ...group, epoch: 2, nodes: [{ id: 1, address }] })
  const outcome = await Effect.runPromise(next).then(() => "done", String)
  assert.match(outcome, /is reachable from other machines, but links default to plaintext/)
})

it("a node logs a command's payload once, and starts a new log for the next epoch", async () => {
  const { node, address, group, reconfigurator } = await start({ security: "plaintext" })
  const dataDir = node.dataDir(1)
  const transport = createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "2" })
  const value = "a value of some length".repeat(10)
  const { submit } = createClient(Paxos, transport)
  // After the second command, the log contains the decision for the first.
  for (const one of [value, ""])
    await submit(StateMachine.encodeOperation(store, put("a", one)), LONG_TIMEOUT)
  const logIn = (folder: string) => readFileSync(join(dataDir, folder, "wal-0000000001"))
  assert.lengthOf(logIn(".").toString().split(value), 2)
  await Effect.runPromise(reconfigurator.announce({ ...group, epoch: 2 }))
  assert.strictEqual(logIn("epoch-2").readUInt32BE(8), 1)
})

it("a node that restarts with the next group file continues the first epoch", async () => {
  const plaintext = { security: "plaintext" } as const
  const { node, group } = await start(plaintext)
  await node.stop(1)

  const groupFile = { ...group, ...plaintext, epoch: 2 }
  const epochs = (await node.deploy(1, paxos(store), { groupFile })).epochs()
  assert.deepEqual(
    epochs.map(({ epoch, state }) => `${epoch} ${state}`),
    ["1 active", "2 announced"]
  )
})

it("a node's own clients use the newest epoch after it has reopened a canceled epoch", async () => {
  const group = await SocketGroup.make({ size: 3, durable: true })
  const nodes = await Promise.all([1, 2, 3].map((id) => group.deploy(id, paxos(store))))
  const [late, ...others] = nodes
  const announce = (node: Reconfigurator, epoch: number) =>
    Effect.runPromise(node.announce({ ...group.config, epoch }))
  const getState = (node: Reconfigurator, epoch: number) =>
    node.epochs().find((it) => it.epoch === epoch)?.state
  for (const epoch of [2, 3]) await announce(late!, epoch)
  assert.strictEqual(getState(late!, 2), "canceled")

  const clients = []
  for (const epoch of [2, 3]) {
    for (const node of others) await announce(node, epoch)
    for (const node of others) await Effect.runPromise(node.activate(epoch))
    await eventually(() => assert.isTrue(nodes.every((it) => getState(it, epoch) === "active")))
    assert.isDefined(late!.clients())
    clients.push(late!.clients())
  }
  assert.isFalse(clients[0] === clients[1])
})

it.each([
  ["crash", 3, paxos(store)],
  ["byzantine", 4, pbft(store)]
] as const)("a node rejoins a %s epoch that it has forgotten", async (faults, size, spec) => {
  const group = await SocketGroup.make({ size, faults, durable: true, keys: true })
  const nodes = await Promise.all(group.ids.map((id) => group.deploy(id, spec)))
  const [late, ...others] = nodes
  const getSecond = (node: Reconfigurator) => node.epochs().find(({ epoch }) => epoch === 2)
  for (const node of nodes) await Effect.runPromise(node.announce({ ...group.config, epoch: 2 }))
  await eventually(() => nodes.every((node) => getSecond(node)!.connected.length === size - 1))
  for (let epoch = 3; epoch <= 3 + EPOCHS_MAX; epoch++)
    await Effect.runPromise(late!.announce({ ...group.config, epoch }))
  assert.isUndefined(getSecond(late!))

  for (const node of others) await Effect.runPromise(node.activate(2))
  await eventually(() => getSecond(late!)?.state === "active")
})

it("a node does not resume an epoch whose WAL it has deleted", async () => {
  const { group, reconfigurator } = await start({})
  for (let epoch = 2; epoch <= 3 + EPOCHS_MAX + FORGOTTEN_EPOCHS_MAX; epoch++)
    await Effect.runPromise(reconfigurator.announce({ ...group, epoch }))
  for (const epoch of [2, 3]) reconfigurator.follow({ ...group, epoch })
  const { runtimes } = reconfigurator as ReplicaEpochs
  await eventually(() => runtimes.has(3))
  assert.isFalse(runtimes.has(2))
})

it("only an epoch that has begun replaces a forgotten one with the same number", async () => {
  const { node, group, reconfigurator } = await start({})
  for (let epoch = 2; epoch <= 3 + EPOCHS_MAX; epoch++)
    await Effect.runPromise(reconfigurator.announce({ ...group, epoch }))
  await node.stop(1)
  const groupFile = { ...group, epoch: 2, stateBytesMax: 2 ** 20 }
  const restarted = await node.deploy(1, paxos(store), { groupFile })
  const hasSecond = () => restarted.epochs().some(({ epoch }) => epoch === 2)
  assert.isFalse(hasSecond())
  restarted.follow(groupFile, { hasBegun: false })
  assert.isFalse(hasSecond())
  restarted.follow(groupFile)
  assert.isTrue(hasSecond())
})

it("a stale group file does not start an epoch that precedes the node's first", async () => {
  const { node, group } = await start({ epoch: 3 })
  await node.stop(1)
  const epochs = (await node.deploy(1, paxos(store), { groupFile: group })).epochs()
  assert.deepEqual(
    epochs.map(({ epoch }) => epoch),
    [3]
  )
})

it.each([3, 3 + EPOCHS_MAX])("a group file resumes epoch 2 after epoch %d", async (last) => {
  const { node, group, reconfigurator } = await start({})
  for (let epoch = 2; epoch <= last; epoch++)
    await Effect.runPromise(reconfigurator.announce({ ...group, epoch }))
  await node.stop(1)

  const restarted = await node.deploy(1, paxos(store), { groupFile: { ...group, epoch: 2 } })
  await Effect.runPromise(restarted.activate(2))
  await eventually(() => restarted.epochs().find(({ epoch }) => epoch === 2)?.state === "active")
})

it("a node reopens a canceled epoch only after that epoch's last write", async () => {
  const { group, reconfigurator } = await start({})
  const next = { ...group, epoch: 2 }
  await Effect.runPromise(reconfigurator.announce(next))
  const { runtimes } = reconfigurator as ReplicaEpochs
  const runtime = runtimes.get(2)!
  const end = runtime.end.bind(runtime)
  const released = Promise.withResolvers<(() => void) | undefined>()
  runtime.end = (goodbye, onReleased) => end(goodbye, () => released.resolve(onReleased))
  await Effect.runPromise(reconfigurator.cancel(2))
  reconfigurator.follow(next)
  assert.isFalse(runtimes.has(2))
  ;(await released.promise)!()
  assert.isTrue(runtimes.has(2))
})

it("a node's own clients ignore a later epoch that has started without the state", async () => {
  const { group, reconfigurator } = await start({})
  await eventually(() => assert.isDefined(reconfigurator.clients()))
  const before = reconfigurator.clients()
  await Effect.runPromise(reconfigurator.announce({ ...group, epoch: 2 }))
  // Start epoch 2 without the state, as a node does if its earlier epochs appear abandoned.
  const { node } = (reconfigurator as ReplicaEpochs).runtimes.get(2)!
  node.endpoint.inherit(undefined)
  await eventually(() => assert.isUndefined(node.endpoint.notReadyReason))
  assert.isTrue(reconfigurator.clients() === before)
})
