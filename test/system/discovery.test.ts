/** Discovery with real nodes on the loopback interface, and fake sources of addresses. */

import { createSocket } from "node:dgram"
import { Resolver } from "node:dns/promises"
import { Context, Effect, Exit, Layer, Scope } from "effect"
import multicastDns from "multicast-dns"
import { Group } from "quorate"
import { paxos } from "quorate/paxos"
import { NodeGroup } from "quorate/platform-node"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import { submit } from "../../apps/paxos/kv/client.ts"
import { put } from "../../apps/paxos/kv/commands.ts"
import { store } from "../../apps/paxos/kv/store.ts"
import { Paxos } from "../../gen/paxos/v1/paxos_quorate.ts"
import { fromHex } from "../../src/base/bytes.ts"
import type { Announcement } from "../../src/link/addressBook.ts"
import type {
  DiscoveryListener,
  DiscoverySession
} from "../../src/platform-node/discovery/discovery.ts"
import {
  decodeAnnouncements,
  encodeAnnouncement,
  limitPackets
} from "../../src/platform-node/discovery/mdnsRecords.ts"
import { HostPorts, nodeHostPorts } from "../../src/platform-node/hostPorts.ts"
import { Transport } from "../../src/runtime/transport/Transport.ts"
import { keygenWith } from "../support/cli.ts"
import { eventually, LONG_TIMEOUT } from "../support/eventually.ts"
import { type SrvRecords, serveSrv, TARGET } from "../support/network/dnsServer.ts"
import { findFreePorts } from "../support/processes/program.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"

/** A source of addresses, and a way to tell it at which ports the nodes are running. */
interface Source {
  readonly discovery: NodeGroup.Discovery
  readonly publish: (ports: ReadonlyArray<number>) => void
}

/** A broadcast network that replays every announcement ever made, along with forgeries of it. */
const fakeAnnouncer = (): Source => {
  const listeners = new Set<DiscoveryListener>()
  const history: Array<Announcement> = []
  const broadcast = (): void => {
    for (const { onAnnounced } of listeners)
      for (const it of history) {
        for (const { address } of [...history, { address: "no address" }])
          onAnnounced({ ...it, address })
      }
  }
  const open: NodeGroup.Discovery["open"] = (listener) =>
    Effect.acquireRelease(
      Effect.sync((): DiscoverySession => {
        listeners.add(listener)
        return {
          lookup: broadcast,
          announce: (current) => {
            history.push(...current())
            broadcast()
          }
        }
      }),
      () => Effect.sync(() => listeners.delete(listener))
    )
  return { discovery: { open }, publish: () => {} }
}

/** The records do not exist until the first node is published. */
const dns = async (): Promise<Source> => {
  const records: SrvRecords = {}
  const servers = [await serveSrv(records)]
  return {
    discovery: NodeGroup.dnsSrv("_kv._tcp.test", { servers }),
    publish: (ports) => {
      records["_kv._tcp.test"] = ports.map((port) => [TARGET, port])
    }
  }
}

it.each([true, false])("dnsSrv reports an unknown target (own servers: %s)", async (hasServers) => {
  const address = await serveSrv({ "_kv._tcp.test": [["gone.invalid", 1]] })
  if (!hasServers) {
    const records = [{ name: "gone.invalid", port: 1, priority: 0, weight: 0 }]
    const spy = vi.spyOn(Resolver.prototype, "resolveSrv").mockResolvedValue(records)
    onTestFinished(() => spy.mockRestore())
  }
  const { open } = NodeGroup.dnsSrv("_kv._tcp.test", hasServers ? { servers: [address] } : {})
  const warning = Promise.withResolvers<string>()
  const opened = Effect.flatMap(open({ onWarning: warning.resolve } as never), (session) => {
    session.lookup()
    return Effect.promise(() => warning.promise)
  })
  expect(await Effect.runPromise(Effect.scoped(opened))).toMatch(/SRV target gone.invalid failed/)
})

/** Builds a client's layer until the test ends. */
const run = async <A>(layer: Layer.Layer<A, unknown>) => {
  const scope = Scope.makeUnsafe()
  onTestFinished(() => Effect.runPromise(Scope.close(scope, Exit.void)))
  return { context: await Effect.runPromise(Layer.buildWithScope(layer, scope)) }
}

/** Creates a group of three nodes, whose file has addresses at which nothing listens. */
const makeGroup = async ({ discovery, publish }: Source) => {
  const group = await SocketGroup.make({
    addresses: [1, 2, 3].map((port) => `127.0.0.1:${port}`),
    keys: keygenWith("--group", "kv", "--faults", "crash", "--durable")
  })
  const ports = new Map<number, number>()
  const start = async (id: number) => {
    const [port] = await findFreePorts(1)
    const listen = `127.0.0.1:${port}`
    await group.deploy(id, paxos(store), { listen, discovery })
    publish([...ports.set(id, port!).values()])
    return { stop: () => group.stop(id), listen }
  }
  return { file: group.groupFile, config: group.config, start, clientKey: group.keyFile("client") }
}

describe.each([
  ["announcements", fakeAnnouncer],
  ["DNS SRV records", dns]
])("discovery by %s", (_, makeSource) => {
  it("serves with a quorum, adds a late node, and follows a node that moves", async () => {
    const source = await makeSource()
    const { file, start } = await makeGroup(source)
    const links = NodeGroup.layerFile(file, { discovery: source.discovery })
    const { context } = await run(Layer.provide(Paxos.layer, links))
    const write = () => Effect.runPromiseWith(context)(submit(put("color", "blue"), LONG_TIMEOUT))
    const [one, two] = [await start(1), await start(2)]
    await write()
    // From here on, each quorum needs the node that has started last.
    await start(3)
    await one.stop()
    await write()
    await start(1)
    await two.stop()
    await write()
  })
})

describe("a transport with discovery", () => {
  const ignore = (): void => {}

  /** Starts node 3, and a client whose group does not include that node, as in an earlier epoch. */
  const setup = async () => {
    const { discovery, publish } = fakeAnnouncer()
    const { config, start, clientKey } = await makeGroup({ discovery, publish })
    const node = await start(3)
    const earlier = { ...config, f: 0, nodes: config.nodes.slice(0, 2) }
    const dialed: Array<string> = []
    const makeTransport: HostPorts["makeTransport"] = (options) => {
      const real = nodeHostPorts.makeTransport(options)
      return {
        ...real,
        // The test's own connections never notice that their peer has gone.
        dial: (address, events) => {
          if (events.onPacket !== ignore) return real.dial(address, events)
          dialed.push(address)
          return real.dial(address, { ...events, onClose: ignore })
        }
      }
    }
    const { context } = await run(
      NodeGroup.layer(earlier, { key: clientKey, discovery }).pipe(
        Layer.provide(Layer.succeed(HostPorts, { ...nodeHostPorts, makeTransport }))
      )
    )
    const transport = Context.get(context, Transport)
    const key = fromHex(config.nodes[2]!.key!)!
    /** Dials node 3, and resolves to the reason for which the connection ends. */
    const dial = () =>
      new Promise<string>((onClose) => {
        const events = { onPacket: ignore, onDrain: ignore, onGoAway: ignore, onClose }
        const connection = transport.dial("127.0.0.1:3", events, key)
        onTestFinished(() => connection.close())
      })
    const reaches = (address: string) =>
      eventually(() => {
        void dial()
        return dialed.at(-1) === address
      })
    return { node, start, dialed, reaches, dial }
  }

  it("dials the current address of a later epoch's member", async () => {
    const { node, start, dialed, reaches } = await setup()
    await reaches(node.listen)
    await node.stop()
    const moved = await start(3)
    await reaches(moved.listen)
    expect([...new Set(dialed)]).toEqual([node.listen, moved.listen])
  })

  it("ends connections to a member's old address without waiting for a timeout", async () => {
    const { node, start, reaches, dial } = await setup()
    await reaches(node.listen)
    const ended = dial()
    await node.stop()
    const moved = await start(3)
    expect(await ended).toBe(`the node has moved to ${moved.listen}`)
  })

  it.each(["a%b:1", "a<b:1", "1.2.3.4.5:1", "[1]:1", "a#\0:1"])(
    "ignores the reported address %j, which cannot be dialed",
    async (address) => {
      const open: NodeGroup.Discovery["open"] = ({ onListed }) =>
        Effect.succeed({ lookup: () => onListed(address) })
      const { file } = await makeGroup({ discovery: { open }, publish: ignore })
      await expect(run(NodeGroup.layerFile(file, { discovery: { open } }))).resolves.toBeDefined()
    }
  )

  it("does not dial a member that it has not found, and says why", async () => {
    const { dial } = await setup()
    expect(await dial()).toMatch(/^address not discovered yet/)
  })
})

describe("the discovery option", () => {
  const { discovery } = fakeAnnouncer()
  const keyless = Group.nodes(["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"])
  const nodes = keyless.map((node) => ({ ...node, key: `${node.id}`.repeat(64) }))
  const failureOf = <A>(layer: Layer.Layer<A, Error>) =>
    Effect.runPromise(Effect.flip(Effect.scoped(Layer.build(layer)))).then(({ message }) => message)
  const group = { group: "kv", faults: "crash", durable: false, nodes } as const

  it.each([
    ["no keys", { nodes: keyless }, /requires encrypted links.*quorate keygen/],
    ["plaintext links", { security: "plaintext" }, /requires encrypted links.*set "security"/],
    ["the unary transport", { transport: "unary" }, /does not support transport "unary"/],
    ["TLS at some nodes", { nodes: nodes.map((it) => ({ ...it, tls: it.id > 1 })) }, /set "tls"/]
  ] as const)("is rejected by nodes and clients of a group with %s", async (_, change, error) => {
    const config = { ...group, ...change }
    expect(await failureOf(NodeGroup.layer(config, { discovery }))).toMatch(error)
    expect(await failureOf(NodeGroup.layerMember(config, 1, { discovery }))).toMatch(error)
  })

  it("is rejected on a shared host", async () => {
    const host = NodeGroup.layerHost({ listen: "127.0.0.1:1" })
    const member = Layer.provide(NodeGroup.layerMember(group, 1, { discovery }), host)
    expect(await failureOf(member)).toMatch(/not supported on a shared host/)
  })
})

describe("mDNS records", () => {
  const [key, signature] = [new Uint8Array(32).fill(1), new Uint8Array(64).fill(2)]

  it.each(["10.0.0.1:7001", "node.example.org:7001"])("carry an announcement of %s", (address) => {
    const announcement = { address, key, signature }
    expect(decodeAnnouncements(encodeAnnouncement(announcement))).toEqual([announcement])
  })

  it("are not decoded if their packet is larger than any announcement", async () => {
    const socket = createSocket("udp4")
    const mdns = multicastDns({ socket, port: 0, multicast: false })
    onTestFinished(() => new Promise<void>((resolve) => mdns.destroy(resolve)))
    limitPackets(socket)
    await new Promise<void>((resolve) => socket.bind(0, "127.0.0.1", resolve))
    const firstDecoded = new Promise<multicastDns.ResponsePacket>((resolve, reject) => {
      mdns.once("response", resolve).once("warning", reject)
    })
    const to = socket.address()
    const record = (data: Array<string>) => ({ type: "TXT" as const, name: "a", data })
    socket.send(new Uint8Array(12).fill(0xff), to.port, to.address)
    socket.send(new Uint8Array(1), to.port, to.address)
    mdns.respond({ answers: Array.from({ length: 17 }, () => record([])) }, to)
    mdns.respond({ answers: [record(Array.from({ length: 5 }, () => "x".repeat(255)))] }, to)
    const longest = { address: `${"label.".repeat(39)}example:65535`, key, signature }
    mdns.respond(encodeAnnouncement(longest), to)
    expect(decodeAnnouncements(await firstDecoded)).toEqual([longest])
  })

  it("are skipped if they are malformed or belong to another service", () => {
    const { additionals = [] } = encodeAnnouncement({ address: "a:1", key, signature })
    const name = "x._quorate._tcp.local"
    const answers = [
      ...additionals.map((record) => ({ ...record, name: "x._http._tcp.local" })),
      { type: "TXT" as const, name, data: [] },
      { type: "TXT" as const, name, data: [Buffer.from([0xff]), "key=zz", "signature="] },
      { type: "TXT" as const, name, data: ["address=a:1", "key=01", "signature=02"] }
    ]
    expect(decodeAnnouncements({ answers })).toEqual([])
  })
})
