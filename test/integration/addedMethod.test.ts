/** Backups and membership changes of a replicated service that gains a method and a table. */
import { join } from "node:path"
import { Code, createClient, createRouterTransport } from "@connectrpc/connect"
import { Layer } from "effect"
import { type GroupConfig, StateMachine } from "quorate"
import { HetPaxos, hetpaxos } from "quorate/hetpaxos"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import { NodeGroup } from "quorate/platform-node"
import { describe, expect, it } from "vitest"
import { runQuorate, runRecover } from "../support/cli.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { BYZANTINE } from "../support/groupFiles.ts"
import { newSeats, oldSeats, Seats } from "../support/protocols/upgradedSeats.ts"
import { change } from "../support/sockets/changingGroup.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const REFUSAL = 'it uses method ConfirmV2 and table "bookings", which this version'
const ANN = { seat: "A", user: "ann" }

describe.each([
  { name: "Multi-Paxos", replicate: paxos, service: Paxos, options: {} },
  { name: "PBFT", replicate: pbft, service: Pbft, options: BYZANTINE },
  { name: "Heterogeneous Paxos", replicate: hetpaxos, service: HetPaxos, options: BYZANTINE }
])("with $name", ({ replicate, service, options }) => {
  // The three services have different types, but the client needs only what they share.
  const consensus = service as typeof Pbft
  const [older, newer] = [replicate(oldSeats), replicate(newSeats)]

  const makeGroup = async () => {
    const access = { keys: true, security: "encrypted", clients: "any" } as const
    const group = await SocketGroup.make({ durable: true, ...options, ...access })
    group.update({ operators: [group.makeKey("olga")] })
    /** Returns a standard Connect client. */
    const connect = async (file: string | GroupConfig) => {
      const layer = typeof file === "string" ? NodeGroup.layerFile(file) : NodeGroup.layer(file)
      const runtime = group.makeRuntime(Layer.provide(consensus.layer, layer))
      const routes = await runtime.runPromise(StateMachine.routes(Seats, consensus))
      return createClient(Seats, createRouterTransport(routes))
    }
    const backUp = async (name: string) => {
      const file = join(group.folder, name)
      const flags = ["--group", group.groupFile, "--key", group.keyFile("olga")]
      expect(
        await runQuorate(["backup", file, `--protocol=${replicate.name}`, ...flags])
      ).toMatchObject({ code: 0 })
      return file
    }
    return { group, connect, backUp }
  }

  /** Restores a backup into a new group, whose nodes run the old version. */
  const restoreOld = async (backup: string) => {
    const { group, connect } = await makeGroup()
    const flags = ["--backup", backup, "--group", group.groupFile, "--time", new Date().toJSON()]
    for (const id of group.ids)
      expect(runRecover([...flags, `--id=${id}`, "--out", group.dataDir(id)]).code).toBe(0)
    const groupFile = `${group.dataDir(1)}.json`
    for (const id of group.ids) await group.deploy(id, older, { groupFile })
    return connect(groupFile)
  }

  it("the old version takes over a state only until the new method is used", async () => {
    const { group, connect, backUp } = await makeGroup()
    // Every quorum includes a new replica, and in a Byzantine group also an old one.
    const nodes = await Promise.all(group.ids.map((id) => group.deploy(id, id > 2 ? older : newer)))
    const seats = await connect(group.config)
    await seats.hold(ANN, LONG_TIMEOUT)
    const unused = await backUp("unused")
    group.update({ epoch: 2 })
    await change(nodes, group.config)
    for (const id of group.ids.slice(2)) nodes[id - 1] = await group.deploy(id, newer)

    // A Multi-Paxos leader rejects the method until it has heard from the upgraded replica.
    await eventually(() => seats.confirmV2(ANN, LONG_TIMEOUT), 100)
    await expect(seats.confirm(ANN, LONG_TIMEOUT)).rejects.toMatchObject({
      code: Code.Unimplemented
    })
    const used = await backUp("used")
    group.update({ epoch: 3 })
    await change(nodes, group.config)
    await expect(group.deploy(1, older)).rejects.toThrow(REFUSAL)

    await expect(restoreOld(used)).rejects.toThrow(REFUSAL)
    expect(await (await restoreOld(unused)).get(ANN, LONG_TIMEOUT)).toMatchObject(ANN)
  })
})
