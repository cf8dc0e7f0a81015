/** An operator's mistake with a group file changes nothing. */
import { paxos } from "quorate/paxos"
import { expect, it } from "vitest"
import { store } from "../../apps/paxos/kv/store.ts"
import { type GroupConfig, type ParsedGroup, parseGroup } from "../../src/group/Group.ts"
import { eventually } from "../support/eventually.ts"
import { findFreePorts } from "../support/processes/program.ts"
import { Bracha } from "../support/protocols/services.ts"
import { ask, change, explains } from "../support/sockets/changingGroup.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const setUp = async (size: number) => {
  const group = await SocketGroup.make({ size, durable: true, keys: true, clients: "any" })
  const { config } = group
  const makeFile = (epoch: number, ...ids: Array<number>): GroupConfig => {
    const nodes = ids.map((id) => config.nodes[id - 1]!)
    return { ...config, epoch, f: (ids.length - 1) >> 1, nodes }
  }
  return { group, makeFile }
}

it("a new node that has founded its own epoch 1 is not added, and is told why", async () => {
  const { group, makeFile } = await setUp(2)
  const member = await group.deploy(1, paxos(store), { groupFile: makeFile(1, 1) })
  const founder = await group.deploy(2, paxos(store), { groupFile: makeFile(1, 1, 2) })
  const next = makeFile(2, 1, 2)
  for (const node of [member, founder]) ask(node, next)
  for (const node of [member, founder])
    await explains(node, next, /node 2 .* was first started with "epoch": 1/)
  expect(member.epoch()).toMatchObject({ number: 1 })
})

it("a node joins after the members' addresses have been edited", async () => {
  const { group, makeFile } = await setUp(2)
  const first = await group.deploy(1, paxos(store), { groupFile: makeFile(1, 1) })
  await change([first], makeFile(2, 1))
  const address = `127.0.0.1:${(await findFreePorts(1))[0]}`
  const move = (file: GroupConfig) => ({
    ...file,
    nodes: file.nodes.with(0, { ...file.nodes[0]!, address })
  })
  const member = await group.deploy(1, paxos(store), { groupFile: move(makeFile(2, 1)) })
  const next = move(makeFile(3, 1, 2))
  await change([member, await group.deploy(2, paxos(store), { groupFile: next })], next)
})

it("withdrawn endorsements do not decide a ballot that a later change reopens", async () => {
  const { group, makeFile } = await setUp(4)
  const groupFile = makeFile(1, 1, 2, 3)
  const nodes = await Promise.all([1, 2, 3].map((id) => group.deploy(id, Bracha, { groupFile })))
  const grown = makeFile(2, 1, 2, 3, 4)
  await group.deploy(4, Bracha, { groupFile: grown })
  for (const node of nodes.slice(0, 2)) {
    const withdraw = ask(node, grown)
    await explains(node, grown, /too few other members have endorsed it/)
    await withdraw()
  }
  await group.stop(4)
  await change(nodes, makeFile(2, 1, 2, 3))
})

it("a client follows its group file only into an epoch that runs", async () => {
  const { group, makeFile } = await setUp(3)
  const parse = (file: GroupConfig) => parseGroup(file, "test") as ParsedGroup
  const deploy = (id: number, groupFile: GroupConfig) =>
    group.deploy(id, paxos(store), { groupFile })
  const first = await deploy(1, makeFile(1, 1))
  const [grown, last] = [makeFile(2, 1, 2), makeFile(3, 2)]
  const nodes = [first, await deploy(2, grown)]
  for (const file of [grown, last]) await change(nodes, file)
  await group.stop(1)

  const client = group.makeGroupClient({ group: parse(makeFile(1, 1)) })
  client.follow(parse(makeFile(3, 3)))
  expect(client.system.members).toEqual([1])
  client.follow(parse(last))
  await eventually(() => expect(client.system.members).toEqual([2]))
})

it("a configuration that is too large to reach the clients is rejected", async () => {
  const { group, makeFile } = await setUp(1)
  const node = await group.deploy(1, paxos(store), { groupFile: makeFile(1, 1) })
  const clients = Array.from({ length: 1_000 }, (_, i) => group.makeKey(`client-${i}`))
  await expect(change([node], { ...makeFile(2, 1), clients })).rejects.toThrow(/too large/)
})

it("a member that restarts with the file that removes it still hands over", async () => {
  const { group, makeFile } = await setUp(2)
  const [first, next] = [makeFile(1, 1, 2), makeFile(2, 2)]
  for (const id of [1, 2]) await group.deploy(id, paxos(store), { groupFile: first })
  for (const id of [1, 2]) await group.stop(id)
  const staying = await group.deploy(2, paxos(store), { groupFile: next })
  const leaving = await group.deploy(1, paxos(store), { groupFile: next })
  await eventually(() => expect(staying.epoch()).toMatchObject({ number: 2, role: "member" }))
  await eventually(() => expect(leaving.epoch()).toMatchObject({ role: "released" }))
})

it("a node that claims a member's ID with another key is told nothing", async () => {
  const { group, makeFile } = await setUp(3)
  const member = await group.deploy(1, paxos(store), { groupFile: makeFile(1, 1, 2) })
  const [own, , other] = group.config.nodes
  const forged = { ...makeFile(2, 1, 2), nodes: [own!, { ...other!, id: 2 }] }
  const options = { groupFile: forged, dataDir: group.dataDir(3) }
  const impostor = await group.deploy(2, paxos(store), options)
  await explains(impostor, forged, /node 1 .* has not been given a configuration that lists this/)
  expect([impostor.epoch(), member.epoch()?.number]).toEqual([undefined, 1])
})
