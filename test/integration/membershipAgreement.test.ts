/** What the members of a group must have in common: their identity, limits, clients and changes. */
import { Effect } from "effect"
import { StateMachine } from "quorate"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import type { Reconfigurator } from "quorate/runtime"
import { describe, expect, it } from "vitest"
import { read, submit } from "../../apps/paxos/kv/client.ts"
import { get, put } from "../../apps/paxos/kv/commands.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { unwrapStorage } from "../../cli/epochDirectory.ts"
import { RegisterNode } from "../../examples/register/node.ts"
import { Store } from "../../gen/paxos/v1/store_pb.ts"
import { type GroupConfig, parseGroup } from "../../src/group/Group.ts"
import { toEpochPlan } from "../../src/group/groupPlan.ts"
import { EpochStore } from "../../src/runtime/host/epochStore.ts"
import type { GroupNode } from "../../src/runtime/host/groupNode.ts"
import { CHAIN_MAX, EMPTY_MANIFEST } from "../../src/server/membership/membership.ts"
import { ENDORSEMENT, makeStatement, mergeStatements } from "../../src/wire/statement.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { BYZANTINE } from "../support/groupFiles.ts"
import { ask, change, explains, makeChangingGroup } from "../support/sockets/changingGroup.ts"
import { MemoryDisk } from "../support/storage/memoryDisk.ts"

describe("a durable group", () => {
  it("needs keys", async () => {
    const { makeFile, start } = await makeChangingGroup({ security: "plaintext" })
    const file = makeFile(1, [1, 2, 3])
    const keyless = { ...file, nodes: file.nodes.map(({ id, address }) => ({ id, address })) }
    await expect(start(1, keyless, paxos(store))).rejects.toThrow(
      "missing node keys, which a durable group requires; generate keys with"
    )
  })

  it("applies an edited file's access on a node that opens the epoch late", async () => {
    const { group, start, makeFile } = await makeChangingGroup({})
    const [removed, added] = ["removed", "added"].map((name) => group.makeKey(name))
    const edits = [
      [{ clients: "any", allowAnonymous: true, operators: [removed!] }, { clients: "any" }],
      [{ clients: [removed!] }, { clients: [added!], operators: [added!] }]
    ] as const
    const first = makeFile(1, [1, 2, 3])
    const nodes = await Promise.all([1, 2, 3].map((id) => start(id, first, paxos(store))))
    for (const [i, [certified, edited]] of edits.entries()) {
      await eventually(() => nodes.every(hasFounded))
      await group.stop(3)
      await change(nodes.slice(0, 2), makeFile(i + 2, [1, 2, 3], certified))
      const late = (nodes[2] = await start(3, makeFile(i + 2, [1, 2, 3], edited), paxos(store)))
      await eventually(() => expect(late.epoch()).toMatchObject({ number: i + 2, role: "member" }))
      const { clients, operators, allowAnonymous } = late.epoch()!.group
      expect({ clients, operators, allowAnonymous }).toEqual(edited)
    }
  })

  describe("keeps a removed key out", () => {
    const THREE = [1, 2, 3]
    type Access = Pick<GroupConfig, "clients" | "operators" | "allowAnonymous">
    const setUp = async (getFirst: (removed: string) => Access) => {
      const { group, start, makeFile } = await makeChangingGroup({ size: 4 })
      const [kept, removed] = [group.makeKey("kept"), group.makeKey("removed")]
      const first = makeFile(1, THREE, getFirst(removed))
      const nodes = await Promise.all(THREE.map((id) => start(id, first, paxos(store))))
      await eventually(() => nodes.every(hasFounded))
      await group.stop(3)
      /** Changes the epoch without node 3. */
      const moveTo = (epoch: number, access: Access) =>
        change(nodes.slice(0, 2), makeFile(epoch, THREE, access))
      /** Restarts node 3, and returns its clients and operators once it runs this epoch. */
      const restart = async (file: GroupConfig, number: number): Promise<Access> => {
        const node = await start(3, file, paxos(store))
        await eventually(() => expect(node.epoch()).toMatchObject({ number, role: "member" }))
        return node.epoch()!.group
      }
      return { makeFile, kept, removed, moveTo, restart }
    }

    it("if the file closes an epoch that has ended", async () => {
      const open = { clients: "any", allowAnonymous: true } as const
      const { makeFile, kept, moveTo, restart } = await setUp(() => open)
      await moveTo(2, open)
      const { clients, allowAnonymous } = await restart(makeFile(1, THREE, { clients: [kept] }), 2)
      expect([clients, allowAnonymous]).toEqual([[kept], undefined])
    })

    it("if a change that the node has missed made it an operator", async () => {
      const { makeFile, kept, removed, moveTo, restart } = await setUp((it) => ({ clients: [it] }))
      await moveTo(2, { clients: [], operators: [kept, removed] })
      expect((await restart(makeFile(1, THREE, { clients: [] }), 2)).operators).toEqual([kept])
    })

    it("if the node has skipped the file's epoch", async () => {
      const { makeFile, kept, removed, moveTo, restart } = await setUp(() => ({ clients: [] }))
      const both = { clients: [kept, removed] }
      for (const epoch of [2, 3]) await moveTo(epoch, both)
      expect((await restart(makeFile(2, THREE, both), 3)).clients).toHaveLength(2)
      expect((await restart(makeFile(2, THREE, { clients: [kept] }), 3)).clients).toEqual([kept])
    })

    it("if the file describes a pending change", async () => {
      const { makeFile, kept, removed, moveTo, restart } = await setUp((it) => ({ clients: [it] }))
      const pending = makeFile(3, [...THREE, 4], { clients: [kept] })
      expect((await restart({ ...pending, epoch: 2 }, 1)).clients).toEqual([])
      await moveTo(2, { clients: [kept, removed] })
      expect((await restart(pending, 2)).clients).toEqual([kept])
    })
  })

  it.each([
    ["has run", 1],
    ["has skipped", 2]
  ])("remembers a revocation in an epoch that it %s, beyond its chain", async (_, first) => {
    const { group, makeFile } = await makeChangingGroup({})
    const [kept, removed] = [group.makeKey("kept"), group.makeKey("removed")]
    const makePlan = (epoch: number, clients: ReadonlyArray<string>) => {
      const parsed = parseGroup(makeFile(epoch, [1, 2, 3], { clients }), "the file")
      if (parsed instanceof Error) throw parsed
      return toEpochPlan(parsed)
    }
    const file = makePlan(1, [kept])
    const disk = new MemoryDisk({ later: (run) => run() })
    const epochs = unwrapStorage(EpochStore.open(disk, file.group.name))
    epochs.groupFile = makePlan(1, [kept, removed])
    for (let opened = first; opened <= CHAIN_MAX.links + first; opened++)
      epochs.save({ ...EMPTY_MANIFEST, opened, live: [makePlan(opened, [kept, removed])] })
    const next = makePlan(CHAIN_MAX.links + 3, [kept, removed])
    expect(epochs.withoutRevoked(next, file).group.clients).toEqual(new Set([kept]))
  })

  it("is unaffected by a typo in another deployment, even on plaintext links", async () => {
    const own = await makeChangingGroup({ security: "plaintext" })
    const twin = await makeChangingGroup({ security: "plaintext" })
    const correct = twin.makeFile(1, [1, 2, 3])
    const typo = { ...correct.nodes[2]!, address: own.group.address(3) }
    const mistyped = { ...correct, nodes: correct.nodes.with(2, typo) }
    const [first] = await Promise.all([1, 2].map((id) => twin.start(id, mistyped, paxos(store))))
    await twin.connect(Paxos.layer, correct).runPromise(submit(put("owner", "twin"), LONG_TIMEOUT))
    const file = own.makeFile(1, [1, 2, 3])
    await own.start(3, file, paxos(store))
    // A change must not count the other deployment's node either.
    const next = { ...mistyped, epoch: 2, nodes: mistyped.nodes.slice(2), f: 0 }
    ask(first!, next)
    await explains(first!, next, /too few of the next members respond: node 3 .* not been given/)
    for (const id of [1, 2]) await own.start(id, file, paxos(store))
    const result = await own.connect(Paxos.layer, file).runPromise(read(get("owner"), LONG_TIMEOUT))
    expect(result.responses[0]!.items).toEqual([])
    expect(own.lines.join("\n")).not.toContain("halted")
  })
})

it("a candidate takes its limits from the group, and logs an offer that exceeds them", async () => {
  // The node's own limits stand for the defaults, which a state of this size exceeds.
  const small = { stateBytesMax: 2 ** 20, fetchBytesMax: 2 ** 20 }
  const { makeFile, start, connect, logs } = await makeChangingGroup({ size: 2 }, small)
  const first = makeFile(1, [1], { stateBytesMax: small.stateBytesMax })
  const member = await start(1, first, paxos(store))
  const client = connect(Paxos.layer, first)
  for (let i = 0; i < 3; i++)
    await client.runPromise(submit(put(`${i}`, new Uint8Array(300_000)), LONG_TIMEOUT))
  const unchanged = makeFile(2, [1, 2], { stateBytesMax: small.stateBytesMax })
  const candidate = await start(2, unchanged, paxos(store))
  const withdraw = ask(member, unchanged)
  await logs(/node 2: .*refused the offer of node 1 .*too large: \d+ bytes \(limit: 1048576\)/)
  await withdraw()
  await change([member, candidate], makeFile(2, [1, 2], { stateBytesMax: 2 ** 31 }))
})

const write = StateMachine.client(Store, Pbft).execute(put("key", "value"), LONG_TIMEOUT)
/** A long tick keeps a busy machine from causing view changes. */
const PBFT = pbft(store, { tickMs: 1_000 })
const FOUR = [1, 2, 3, 4]

describe("a Byzantine group", () => {
  const setUp = async () => {
    const test = await makeChangingGroup(BYZANTINE)
    const [old, added] = ["old", "added"].map((name) => test.group.makeKey(name))
    const before = test.makeFile(1, FOUR, { clients: [old!] })
    const after = test.makeFile(1, FOUR, { clients: [old!, added!] })
    const writeAs = (name: string, file: GroupConfig) =>
      test.connect(Pbft.layer, file, test.group.keyFile(name)).runPromise(write)
    return { ...test, before, after, added: added!, writeAs }
  }

  it("is never open if its protocol requires listed clients", async () => {
    const { start, before } = await setUp()
    const { spec } = PBFT
    const stateful = { ...spec.stateful, requires: { listedClients: true } }
    const listing = { ...PBFT, spec: { ...spec, stateful } }
    const open = { ...before, clients: "any" } as const
    await expect(start(1, open, listing)).rejects.toThrow("requires listed clients")
    const node = await start(1, before, listing)
    await expect(change([node], { ...open, epoch: 2 })).rejects.toThrow("requires listed clients")
  })

  it("adds a client only in a new epoch, but removes one by an edit", async () => {
    const { start, before, after, added, writeAs, lines } = await setUp()
    const nodes = await Promise.all(FOUR.map((id) => start(id, before, PBFT)))
    await eventually(() => nodes.every(hasFounded))
    await writeAs("old", before)
    for (const edit of [after, { ...before, operators: [added] }])
      await expect(start(4, edit, PBFT)).rejects.toThrow(
        `key ${added} was added without a new epoch; restore the group file, and then add it with`
      )
    await expect(start(4, { ...before, clients: "any" }, PBFT)).rejects.toThrow("without a new")
    nodes[3] = await start(4, before, PBFT)
    const next = { ...after, epoch: 2 }
    await change(nodes, next)
    await writeAs("added", next)

    const revoked = { ...before, epoch: 2 }
    for (const id of FOUR) await start(id, revoked, PBFT)
    await expect(writeAs("added", revoked)).rejects.toThrow("unauthorized key")
    await writeAs("old", revoked)
    expect(lines.join("\n")).not.toMatch(/banned|forge|client mismatch/)
  })

  it("keeps a key revoked on a node that opens the epoch late", async () => {
    const { group, start, after, before, writeAs, getStatus, connect } = await setUp()
    const nodes = await Promise.all(FOUR.map((id) => start(id, after, PBFT)))
    await eventually(() => nodes.every(hasFounded))
    await group.stop(4)
    const [certified, revoked] = [after, before].map((it) => ({ ...it, epoch: 2 }))
    await change(nodes.slice(0, 3), certified!)
    // An addition to the file must neither take effect nor cancel the revocation.
    const clients = [...(before.clients as Array<string>), group.makeKey("unagreed")]
    const late = await start(4, { ...revoked!, clients }, PBFT)
    await eventually(() => expect(late.epoch()).toMatchObject({ number: 2, connected: [1, 2, 3] }))
    expect(late.epoch()!.group.clients).toEqual(before.clients)
    await writeAs("added", certified!)
    const stolen = connect(Pbft.layer, certified!, group.keyFile("added"))
    await expect(stolen.runPromise(Pbft.use((it) => it.status(4, {})))).rejects.toThrow(
      "unauthorized"
    )
    // Concurrent commands must not replace each other's channels.
    const getRevoked = () => getStatus(revoked!, "--key", group.keyFile("old"))
    for (const status of await Promise.all(FOUR.map(getRevoked)))
      expect(status.match(/has other members, clients or operators|unreachable/g)).toEqual(
        Array(3).fill("has other members, clients or operators")
      )
  })

  it("keeps a key out that was removed from the file of an epoch that had ended", async () => {
    const { group, start, after, before, logs } = await setUp()
    const nodes = await Promise.all(FOUR.map((id) => start(id, after, PBFT)))
    await eventually(() => nodes.every(hasFounded))
    await group.stop(4)
    await change(nodes.slice(0, 3), { ...after, epoch: 2 })
    const getClients = async (number: number) => {
      await eventually(() => expect(nodes[3]!.epoch()).toMatchObject({ number, role: "member" }))
      return nodes[3]!.epoch()!.group.clients
    }
    for (let starts = 0; starts < 2; starts++) {
      nodes[3] = await start(4, before, PBFT)
      expect(await getClients(2)).toEqual(before.clients)
    }
    await logs(/node 4: .*stay revoked here; give this node the group file of epoch 2/)
    const third = { ...after, epoch: 3 }
    await change(nodes.slice(0, 3), third)
    expect(await getClients(3)).toEqual(before.clients)
    nodes[3] = await start(4, third, PBFT)
    expect(await getClients(3)).toHaveLength(2)
  })

  it("links a founder that first starts after a revocation, in the next epoch", async () => {
    const { start, before, after, logs } = await setUp()
    const first = await Promise.all([1, 2, 3].map((id) => start(id, after, PBFT)))
    await eventually(() => first.every(hasFounded))
    const nodes = await Promise.all(FOUR.map((id) => start(id, before, PBFT)))
    await logs(/client mismatch/)
    await change(nodes, { ...before, epoch: 2 })
    await eventually(() => expect(nodes[3]!.epoch()!.connected).toEqual([1, 2, 3]))
  })

  it("does not link founders whose clients differ, until the file is corrected", async () => {
    const { start, before, after, writeAs, logs, lines } = await setUp()
    await Promise.all(FOUR.map((id) => start(id, id < 4 ? after : before, PBFT)))
    await logs(/client mismatch: node \d and node \d began this epoch with different clients/)
    await writeAs("added", after)
    const corrected = await start(4, after, PBFT)
    await eventually(() => expect(corrected.epoch()!.connected).toEqual([1, 2, 3]))
    expect(lines.join("\n")).not.toMatch(/banned|forge/)
  })

  it("still adds clients node by node if it cannot change epochs", async () => {
    const { start, before, after } = await setUp()
    const nodes = await Promise.all(FOUR.map((id) => start(id, before, RegisterNode)))
    await eventually(() => nodes.every(hasFounded))
    const edited = await start(4, after, RegisterNode)
    await eventually(() => expect(edited.epoch()!.connected).toEqual([1, 2, 3]))
  })

  it("abandons a change by deciding another, which voids a kept endorsement", async () => {
    const { group, makeFile, start, connect, getStatus, logs } = await makeChangingGroup({
      ...BYZANTINE,
      size: 5
    })
    const [first, grown] = [makeFile(1, FOUR), makeFile(2, [...FOUR, 5])]
    const nodes = await Promise.all(FOUR.map((id) => start(id, first, PBFT)))
    await start(5, grown, PBFT)
    // The liar answers the candidate, but withholds its own endorsement.
    const liar = getMembership(nodes[3]!)
    liar["endorse"] = () => []
    const withdrawals = [ask(nodes[1]!, grown), ask(nodes[3]!, grown)]
    const findEndorsement = () => liar["survey"].statuses.flatMap((it) => it.statements)[0]
    await eventually(() => findEndorsement() !== undefined)
    const kept = findEndorsement()!
    const own = liar["sign"](makeStatement(ENDORSEMENT, liar.newest!, { next: kept.next }))
    for (const withdraw of withdrawals) await withdraw()
    await logs(/node 2: .*may still take effect; only a change to .* in epoch 2 abandons it/)

    nodes[1] = await start(2, first, PBFT)
    const note = "the change to epoch 2 (nodes 1, 2, 3, 4, 5) is endorsed but undecided"
    expect(await getStatus(first)).toContain(note)
    const restored = makeFile(2, FOUR)
    await change(nodes.slice(0, 3), restored)
    await group.stop(5)
    liar["endorse"] = () => [...mergeStatements([own, kept])]
    const client = connect(Pbft.layer, restored)
    await client.runPromise(Effect.replicateEffect(write, 5))
    await eventually(async () => expect(await getStatus(restored)).not.toContain("endorsed"))
    await group.stop(4)
    await client.runPromise(write)
    expect(nodes[0]!.epoch()).toMatchObject({ number: 2, group: { nodes: restored.nodes } })
  })
})

const getMembership = (node: Reconfigurator) => (node as GroupNode)["membership"]

/** A founder fixes its clients on the first tick after it has started. */
const hasFounded = (node: Reconfigurator): boolean =>
  node.clients() !== undefined && !(node as GroupNode)["store"]!.isFounding
