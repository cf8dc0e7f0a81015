/** Each epoch has its own log, and its own group file that determines which clients may call. */

import { readFileSync } from "node:fs"
import { join } from "node:path"
import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { Effect } from "effect"
import { paxos } from "quorate/paxos"
import type { NodeGroup } from "quorate/platform-node"
import { assert, it } from "vitest"
import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand } from "../../apps/paxos/kv/replicatedStore.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_pb.ts"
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
  const write = () => plain.submit(encodeCommand(put("key", "value")), LONG_TIMEOUT)
  await write()
  const closed = field === "clients" ? { clients: [publicKey] } : { allowAnonymous: false }
  await Effect.runPromise(reconfigurator.change({ ...group, ...open, ...closed, epoch: 2 }))
  const outcome = await write().then(() => "done", String)
  assert.match(outcome, /anonymous clients are not allowed/)
})

it("a node on a public address rejects a new epoch that omits the keys", async () => {
  // A loopback address, in a form that the node treats as reachable from other machines.
  const listen = (port: number) => ({ listen: `[::ffff:127.0.0.1]:${port}` })
  const { address, group, reconfigurator } = await start({}, listen)
  const next = reconfigurator.change({ ...group, epoch: 2, nodes: [{ id: 1, address }] })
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
  for (const one of [value, ""]) await submit(encodeCommand(put("a", one)), LONG_TIMEOUT)
  const logIn = (folder: string) => readFileSync(join(dataDir, folder, "wal-0000000001"))
  assert.lengthOf(logIn(".").toString().split(value), 2)
  await Effect.runPromise(reconfigurator.change({ ...group, epoch: 2 }))
  assert.strictEqual(logIn("epoch-2").readUInt32BE(8), 1)
})

it("a node that restarts with the next group file makes the change permanently", async () => {
  const { node, group } = await start({})
  await node.stop(1)
  const changing = await node.deploy(1, paxos(store), { groupFile: { ...group, epoch: 2 } })
  await eventually(() => assert.include(changing.epoch(), { number: 2, role: "member" }))
  await node.stop(1)
  const stale = await node.deploy(1, paxos(store), { groupFile: group })
  assert.include(stale.epoch(), { number: 2, role: "member" })
})
