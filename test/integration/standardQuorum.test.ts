/** Checks that a standard client's call gives a quorum or an error. */

import { createClient } from "@connectrpc/connect"
import { createConnectTransport } from "@connectrpc/connect-node"
import { Effect, Layer, Logger, Stream } from "effect"
import { type Protocol, Quorum, StateMachine } from "quorate"
import { ConnectQuorum, NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { expect, it } from "vitest"
import { get } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, replicate } from "../../apps/paxos/kv/replicatedStore.ts"
import { definition, store } from "../../apps/paxos/kv/store.ts"
import { paxos } from "../../apps/paxos/protocol.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ReliableBroadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_pb.ts"
import { ReliableBroadcast as Broadcast } from "../../apps/reliable-broadcast/gen/rb/v1/broadcast_quorate.ts"
import { Register } from "../../examples/register/gen/register/v1/register_pb.ts"
import { isNewer, RegisterNode } from "../../examples/register/node.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_pb.ts"
import { Store } from "../../gen/paxos/v1/store_pb.ts"
import { eventually } from "../support/eventually.ts"
import { Feed as FeedService } from "../support/golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { BYZANTINE } from "../support/groupFiles.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const CombiningNode = Replica.combine(RegisterNode, Register.method.query, (replies) =>
  replies.map(({ message }) => message).reduce((a, b) => (isNewer(b, a) ? b : a))
)

/** Starts some of three nodes, and returns a transport to each. */
const start = async (protocol: Protocol<any, never>, ids: ReadonlyArray<number>) => {
  const group = await SocketGroup.make({ allowAnonymous: true })
  for (const id of ids) {
    const member = NodeGroup.layerMember(group.groupFile, id)
    await group.run(id, Layer.provide(Replica.layer(protocol), [member, Logger.layer([])]))
  }
  return ids.map((id) =>
    createConnectTransport({ baseUrl: `http://${group.address(id)}`, httpVersion: "1.1" })
  )
}

/** Starts nodes that each store their own ID, and returns a client of the first. */
const startDiverged = async (protocol: Protocol<any, never>, ids: ReadonlyArray<number>) => {
  const transports = await start(protocol, ids)
  const { update } = ConnectQuorum.make(Register, transports)
  const options = { policy: Quorum.all(), timeout: "30 seconds" } as const
  await Effect.runPromise(update.perNode((number) => ({ number }), options))
  return createClient(Register, transports[0]!)
}

const NO_QUORUM = /\[unavailable\] no quorum: nodes 2 and 3 are unreachable/

it("a QUORUM call without a quorum fails, unless it asks for one node's reply", async () => {
  const client = await startDiverged(RegisterNode, [1])
  await expect(client.update({ number: 2 })).rejects.toThrow(NO_QUORUM)
  const headers = { "Quorate-Single-Node": "true" }
  await expect(client.update({ number: 2 }, { headers })).resolves.toBeDefined()
})

it("a MULTIPARTY call without a quorum fails", async () => {
  const [transport] = await start(Bracha, [1])
  const client = createClient(ReliableBroadcast, transport!)
  // Until it has started, node 1 counts as unreachable too.
  await eventually(() => expect(client.broadcast({})).rejects.toThrow(NO_QUORUM))
})

it.each([[[1, 2]], [[1, 2, 3]]])(
  "replies of nodes %j must be identical by default",
  async (ids) => {
    const client = await startDiverged(RegisterNode, ids)
    await expect(client.query({})).rejects.toThrow(/replies differ.*Replica.combine/)
    await client.update({ number: 9 })
    expect(await client.query({})).toMatchObject({ number: 9 })
  }
)

it("the application's function combines a quorum's replies", async () => {
  const client = await startDiverged(CombiningNode, [1, 2])
  expect(await client.query({})).toMatchObject({ number: 2 })
})

it.each([
  ["is retried until its replies match", paxos, [1, 2, 3], 9n],
  ["is retried while a node is down", paxos, [1, 2], 9n],
  ["of the key-value store returns the newest reply", replicate, [1, 2], 2n]
])("a read during writes %s", async (_, toProtocol: typeof replicate, ids, revision) => {
  let reads = 0
  const query = () => ({ revision: BigInt(Math.min(++reads, 9)) })
  const changing = StateMachine.make(Store, { ...definition, reads: { query } })
  const group = await SocketGroup.make({ network: "http2", durable: true })
  await Promise.all(group.ids.map((id) => group.start(id, toProtocol(changing))))
  const transports = group.addresses.map((address) =>
    createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "1.1" })
  )
  // A new durable node is ready only once it has reached its peers.
  const { status } = ConnectQuorum.make(Paxos, transports)
  await Effect.runPromise(status({}, { policy: Quorum.all(), timeout: "30 seconds" }))
  if (!ids.includes(3)) await group.stop(3)
  const { content } = encodeCommand(get("a"), "query")
  const result = await createClient(Paxos, transports[0]!).read({ content })
  expect(StateMachine.decodeResult(Store.method.query, result)).toMatchObject({ revision })
})

it("an invalid read of the key-value store returns its error", async () => {
  const group = await SocketGroup.make({ network: "http2", size: 1, f: 0, durable: true })
  await group.start(1, replicate(store))
  const baseUrl = `http://${group.address(1)}`
  const client = createClient(Paxos, createConnectTransport({ baseUrl, httpVersion: "1.1" }))
  const result = await client.read(encodeCommand(get(""), "query"))
  expect(() => StateMachine.decodeResult(Store.method.query, result)).toThrow("missing key")
})

it.each([paxos, replicate])(
  "a read waits for the only node that may have accepted a write (%#)",
  async (toProtocol: typeof replicate) => {
    const of = [1, 2, 3]
    const quorums = { accept: { needed: 1, of }, elect: { needed: 3, of } }
    const group = await SocketGroup.make({ network: "http2", durable: true, quorums })
    await Promise.all(of.map((id) => group.start(id, toProtocol(store))))
    const baseUrl = `http://${group.address(1)}`
    const client = createClient(Paxos, createConnectTransport({ baseUrl, httpVersion: "1.1" }))
    const read = () => client.read({ content: encodeCommand(get("a"), "query").content })
    await eventually(read)
    await group.stop(3)
    await expect(read()).rejects.toThrow("node 3 is unreachable")
  }
)

it("the application's function combines the differing replies to a multiparty call", async () => {
  const receipts = Broadcast.protocol({
    broadcast: ({ message, forward }) => forward.echo(message),
    echo: { agreed: ({ self, reply }) => reply({ text: `${self}` }) },
    ready: () => []
  })
  const connect = async (protocol: typeof receipts) => {
    const group = await SocketGroup.make({ ...BYZANTINE, security: "plaintext", durable: true })
    await Promise.all(group.ids.map((id) => group.start(id, protocol)))
    const baseUrl = `http://${group.address(1)}`
    const transport = createConnectTransport({ baseUrl, httpVersion: "1.1" })
    return [createClient(ReliableBroadcast, transport), group] as const
  }
  const [plain, group] = await connect(receipts)
  await eventually(() => expect(plain.broadcast({})).rejects.toThrow("with Replica.combine"))
  // Only the stopped node could still send a matching reply.
  await group.stop(4)
  await expect(plain.broadcast({})).rejects.toThrow("node 4 is unreachable")
  const [combining] = await connect(
    Replica.combine(receipts, ReliableBroadcast.method.broadcast, (replies) => ({
      text: replies.map(({ message }) => message.text).join()
    }))
  )
  await eventually(async () => expect((await combining.broadcast({})).text).toMatch(/^\d,\d,\d$/))
})

const fail = (): never => {
  throw new Error("secret")
}

it.each([fail, async () => fail()])("that function's error stays hidden (%#)", async (merge) => {
  const node = Replica.combine(RegisterNode, Register.method.query, merge as typeof fail)
  const client = await startDiverged(node, [1, 2])
  await expect(client.query({})).rejects.toThrow(/^\[internal\] failed to combine [^"]* log$/)
})

it("a QUORUM stream must ask for one node's items", async () => {
  const [transport] = await start(
    Feed.protocol({
      total: ({ wait }) => wait,
      follow: () => Stream.empty,
      watch: () => Stream.empty
    }),
    [1]
  )
  const items = createClient(FeedService, transport!).watch({})
  await expect(items[Symbol.asyncIterator]().next()).rejects.toThrow(/Quorate-Single-Node/)
})
