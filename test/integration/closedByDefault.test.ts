/** A group with keys admits only listed clients, on every path into a node. */

import { copyFileSync } from "node:fs"
import { join } from "node:path"
import type { DescService } from "@bufbuild/protobuf"
import { createClient } from "@connectrpc/connect"
import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node"
import { Effect, Layer, Stream } from "effect"
import { paxos } from "quorate/paxos"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { describe, expect, it } from "vitest"
import { submit } from "../../apps/paxos/kv/client.ts"
import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand } from "../../apps/paxos/kv/replicatedStore.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { ServerReflection } from "../../gen/grpc/reflection/v1/reflection_pb.ts"
import { Paxos as PaxosService } from "../../gen/paxos/v1/paxos_pb.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
import { keygenWith, runRecover } from "../support/cli.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { Feed as FeedService } from "../support/golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../support/golden/ts/feed/v1/feed_quorate.ts"
import { makeTempDir } from "../support/processes/program.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

const WRITE = put("salary", "0")

/** Runs `runKeygen` without any option about access. */
const generate = async (size = 1) => {
  const flags = [
    "--group",
    "payroll",
    "--faults",
    "crash",
    "--durable",
    "--f",
    `${(size - 1) >> 1}`
  ]
  const group = await SocketGroup.make({ size, keys: keygenWith(...flags) })
  return { group, file: group.groupFile, config: group.config, address: group.address(1) }
}

/** Writes a key. Returns "done", or the error message. */
const write = (group: ReturnType<typeof NodeGroup.layer>): Promise<string> =>
  submit(WRITE, LONG_TIMEOUT).pipe(
    Effect.provide(Paxos.layer.pipe(Layer.provide(group))),
    Effect.match({ onFailure: String, onSuccess: () => "done" }),
    Effect.runPromise
  )

const getFailure = (call: Promise<unknown>): Promise<string> => call.then(() => "done", String)

describe("a group that keygen made with its defaults", () => {
  it("serves a client that has client.pem next to its group file", async () => {
    const { group } = await generate()
    await group.deploy(1, paxos(store))
    const elsewhere = makeTempDir()
    const copy = (name: string) => copyFileSync(join(group.folder, name), join(elsewhere, name))
    const client = () => NodeGroup.layerFile(join(elsewhere, "group.json"))
    copy("group.json")
    expect(await write(client())).toMatch(/unauthenticated.*unauthorized key/)
    copy("client.pem")
    expect(await write(client())).toBe("done")
  })

  it("rejects a stranger on every path, without revealing the group's name", async () => {
    const { group, config, address } = await generate()
    // A node's own option must not open the group either.
    await group.deploy(1, paxos(store), { allowAnonymous: true })
    const at = { baseUrl: `http://${address}`, httpVersion: "2" } as const
    const connect = <S extends DescService>(service: S) =>
      createClient(service, createConnectTransport(at))
    const operation = encodeCommand(WRITE)
    const { clients: _, operators: __, ...open } = config
    const rejections = {
      link: await write(NodeGroup.layer(config)),
      guessedName: await write(NodeGroup.layer({ ...config, group: "guess" })),
      plaintext: await write(NodeGroup.layer({ ...open, security: "plaintext" })),
      connect: await getFailure(connect(PaxosService).submit(operation)),
      grpc: await getFailure(createClient(PaxosService, createGrpcTransport(at)).submit(operation)),
      phase: await getFailure(connect(PaxosService).prepare({}))
    }
    for (const [path, rejection] of Object.entries(rejections)) {
      expect(rejection, path).toMatch(/unauthenticated/)
      expect(rejection, path).not.toContain("payroll")
    }

    async function* listServices() {
      yield { messageRequest: { case: "listServices", value: "" } } as const
    }
    const replies = connect(ServerReflection).serverReflectionInfo(listServices())
    let listed = ""
    for await (const reply of replies) listed += JSON.stringify(reply)
    expect(listed).toContain("grpc.health")
    expect(listed).not.toContain("paxos")
  })

  it("rejects a stranger's stream in a Byzantine group", async () => {
    const { group, config, address } = await generate()
    const feed = Feed.protocol({
      watch: () => Stream.make({}),
      follow: () => Stream.make({}),
      total: ({ reply }) => reply({})
    })
    await group.deploy(1, feed, { groupFile: { ...config, faults: "byzantine" } })
    const transport = createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "2" })
    const events = createClient(FeedService, transport).follow({})[Symbol.asyncIterator]()
    expect(await getFailure(events.next())).toMatch(/unauthenticated/)
  })

  it("stays closed and unnamed on a host that it shares with an open group", async () => {
    const { group, file, config, address } = await generate()
    const open = { ...config, group: "public", durable: false, clients: "any" } as const
    const other = Replica.layer(Bracha).pipe(Layer.provide(NodeGroup.layerMember(open, 1)))
    const host = NodeGroup.layerHost({ listen: address, key: group.keyFile(1) })
    const member = NodeGroup.layerMember(file, 1, { dataDir: group.dataDir(1) })
    const closed = Replica.layer(paxos(store)).pipe(Layer.provide(member))
    await group.run(1, Layer.merge(closed, other).pipe(Layer.provide(host)))
    // A wrong digest must not be answered with the right one.
    for (const guess of [config, { ...config, epoch: 2 }])
      expect(await write(NodeGroup.layer(guess))).toMatch(/unauthenticated.*unauthorized key/)
    const unknown = await write(NodeGroup.layer({ ...config, group: "guess" }))
    expect(unknown).toMatch(/unknown group "guess" \(this host serves "public"\);/)
  })

  it("tells a former member that its epoch has ended, but rejects its calls", async () => {
    const { group, file } = await generate(3)
    const [data, out] = [group.dataDir(1), join(group.folder, "recovered")]
    await group.deploy(1, paxos(store))
    await group.stop(1)
    expect(
      (await runRecover(["--data-dir", data, "--out", out, "--group", file, "--id", "1"])).code
    ).toBe(0)
    await group.deploy(1, paxos(store), { groupFile: `${out}.json`, dataDir: out })

    const former = await group.deploy(2, paxos(store))
    await eventually(() => former.epoch()!.role === "released")
    const asFormer = NodeGroup.layerFile(`${out}.json`, { key: group.keyFile(2) })
    expect(await write(asFormer)).toMatch(/unauthenticated.*unauthorized key/)
  })
})
