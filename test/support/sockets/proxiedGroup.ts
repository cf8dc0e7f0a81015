/**
 * Runs a group on real sockets in this process, so that tests can inspect its hosts. All
 * connections from peers and clients pass through fault-injecting proxies.
 */
import type { DescService } from "@bufbuild/protobuf"
import { Context, Effect } from "effect"
import { toHex } from "../../../src/base/bytes.ts"
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import type { Signer } from "../../../src/base/ports.ts"
import { makeConnectTransport } from "../../../src/platform-node/http2/connectTransport.ts"
import { openUnaryChannel } from "../../../src/platform-node/http2/unaryClient.ts"
import { nodeSha256 } from "../../../src/platform-node/keys/nodeCrypto.ts"
import { makeSigner } from "../../../src/platform-node/keys/nodeKeys.ts"
import type { FaultModel } from "../../../src/quorum/FaultModel.ts"
import { STOPPING } from "../../../src/replica/endpoint.ts"
import type { ReplicaObservers } from "../../../src/replica/observers.ts"
import { Wal } from "../../../src/replica/wal/wal.ts"
import { GroupClient } from "../../../src/runtime/client/groupClient.ts"
import { type Group, parseGroup } from "../../../src/runtime/group/Group.ts"
import { Gateway } from "../../../src/runtime/server/gateway.ts"
import { HandlerFibers } from "../../../src/runtime/server/handlerFibers.ts"
import { Host } from "../../../src/runtime/server/host.ts"
import { HostBinding } from "../../../src/runtime/server/hostBinding.ts"
import { ReplicaClient } from "../../../src/runtime/server/replicaClient.ts"
import { NO_OBSERVERS } from "../../../src/runtime/telemetry/attachObservers.ts"
import { randomBytes } from "../../../src/runtime/transport/clocks.ts"
import type { Listener, Transport } from "../../../src/runtime/transport/Transport.ts"
import { ANONYMOUS_CLIENTS } from "../../../src/server/sessions.ts"
import type { ProtocolSpec } from "../../../src/server/types/protocol.ts"
import type { SecurityLevel } from "../../../src/wire/linkHello.ts"
import { FaultProxy } from "../../../tools/lib/faultProxy.ts"
import { findFreePorts } from "../processes/program.ts"
import { MemoryDisk } from "../storage/memoryDisk.ts"

/**
 * With `unary`, clients make unary calls and members use links. With `unary alone`, members make
 * unary calls too.
 */
export type RealTransport = "http2" | "tcp" | "unary" | "unary alone"

export interface RealGroupOptions {
  readonly transport: RealTransport
  readonly nodes: number
  readonly model: FaultModel
  readonly spec: ProtocolSpec
  readonly descriptor: DescService
  readonly limits?: Partial<Limits>
  /** Defaults to plaintext. */
  readonly security?: SecurityLevel
  /** The seed for the proxies' faults. */
  readonly seed: number
  /** Creates a node's observers each time it starts. */
  readonly watch: (id: NodeId) => ReplicaObservers
  /** Wraps a node's protocol each time it starts. */
  readonly over: (spec: ProtocolSpec, id: NodeId) => ProtocolSpec
  /** Wraps a node's WAL each time it starts. */
  readonly log: (log: Wal, id: NodeId) => Wal
  /** Schedules the completion of a disk write. */
  readonly synced: (done: () => void) => void
  readonly halted: (id: NodeId, reason: string) => void
}

/** One run of a node's process. */
interface Incarnation {
  readonly process: Host
  readonly binding: HostBinding
  readonly listener: Listener
  readonly log: Wal
  readonly gateway: Gateway
  readonly client: ReplicaClient
}

/** The dialer: a node, or any client. */
type From = NodeId | "client"
const formatRoute = (from: From, to: NodeId): string => `${from}>${to}`
/** Short timeouts that keep the tests fast. */
const SHORT_TIMEOUTS: Partial<Limits> = {
  // After a flipped bit in the length of an HTTP/2 frame, a link waits for bytes that never arrive.
  keepAliveMs: 400,
  silenceMsMax: 2_000,
  redialMsMin: 10,
  redialMsMax: 200,
  redialRejectedMsMax: 400
}

export class RealGroup {
  readonly limits: Limits
  readonly proxies = new Map<string, FaultProxy>()
  readonly running = new Map<NodeId, Incarnation>()
  readonly printed: Array<string> = []
  private readonly options: RealGroupOptions
  private readonly group: Group["Service"]
  private readonly signers: ReadonlyArray<Signer | undefined>
  private readonly disks = new Map<NodeId, MemoryDisk>()
  private readonly clients: Array<GroupClient> = []

  private constructor(
    options: RealGroupOptions,
    group: Group["Service"],
    signers: ReadonlyArray<Signer | undefined>
  ) {
    this.options = options
    this.signers = signers
    this.group = group
    this.limits = { ...LIMITS, ...SHORT_TIMEOUTS, ...options.limits }
  }

  /** Starts the proxies, but not the nodes. */
  static async open(options: RealGroupOptions): Promise<RealGroup> {
    const ports = await findFreePorts(options.nodes)
    const { security = "plaintext" } = options
    const signers = ports.map(() => (security === "plaintext" ? undefined : makeSigner()))
    const nodes = ports.map((port, i) => {
      const key = signers[i] && { key: toHex(signers[i].publicKey) }
      return { id: i + 1, address: `127.0.0.1:${port}`, ...key }
    })
    const own = { http2: "http2", tcp: "tcp", unary: "http2", "unary alone": "unary" } as const
    const transport = own[options.transport]
    const config = {
      group: "real",
      faults: options.model,
      durable: true,
      security,
      transport,
      nodes
    }
    const group = parseGroup({ ...config, clients: "any" }, "test")
    if (!("system" in group)) throw group
    const real = new RealGroup(options, group, signers)
    for (const [to, target] of group.addresses) {
      for (const from of [...group.system.members, "client" as const]) {
        if (from === to) continue
        const seed = options.seed * 1_000 + real.proxies.size
        real.proxies.set(formatRoute(from, to), await FaultProxy.open({ target, seed }))
      }
    }
    return real
  }

  get ids(): ReadonlyArray<NodeId> {
    return this.group.system.members
  }

  /** The address at which a node listens, `host:port`. */
  address(id: NodeId): string {
    return this.group.addresses.get(id)!
  }

  /** Returns the proxies between a node and its peers, and its clients if `clients` is true. */
  around(id: NodeId, clients = false): ReadonlyArray<FaultProxy> {
    return [...this.proxies].flatMap(([name, proxy]) => {
      const [from, to] = name.split(">")
      const touches = from === String(id) || to === String(id)
      return touches && (clients || from !== "client") ? [proxy] : []
    })
  }

  /** Starts a new host for the node, reusing the node's disk if it has run before. */
  async start(id: NodeId): Promise<void> {
    const { options, group, limits } = this
    const disk = this.disks.get(id) ?? new MemoryDisk({ later: options.synced })
    const init = !this.disks.has(id)
    this.disks.set(id, disk)
    const storeId = randomBytes(16)
    const log = Wal.open({ disk, limits, init, storeId, owner: `node ${id}` })
    if (!(log instanceof Wal)) throw new Error(`${log.location}: ${log.reason}`)
    const runs = new HandlerFibers(Context.empty())
    const transport = this.makeTransport(id)
    const process = new Host({
      limits,
      transport,
      name: `node ${id}`,
      signer: this.signers[id - 1],
      print: (line) => void this.printed.push(line)
    })
    const binding = new HostBinding({
      host: process,
      group,
      self: id,
      protocols: [options.over(options.spec, id)],
      limits,
      sha256: nodeSha256,
      transport,
      wal: options.log(log, id),
      ports: {
        run: (token, effect) =>
          runs.start(token, effect, (news) => binding.node.core.handleEffectResult(token, news)),
        interrupt: (token) => runs.interrupt(token),
        halt: (reason) => options.halted(id, reason)
      },
      observers: options.watch(id)
    })
    const invalid = binding.node.boot()
    if (invalid !== undefined) throw new Error(`${invalid.location}: ${invalid.reason}`)
    const protocols = [options.spec]
    const own = { node: binding.node, group, self: id, limits, observers: NO_OBSERVERS }
    const client = new ReplicaClient({
      ...own,
      name: ANONYMOUS_CLIENTS,
      transport,
      signer: this.signers[id - 1]
    })
    const gateway = new Gateway({ ...own, client, protocols })
    const listener = await Effect.runPromise(
      transport.listen(group.addresses.get(id)!, {
        accept: (connection) => process.accept(connection),
        services: [options.descriptor],
        unary: (call, done) => gateway.call(call, done),
        exchangeHello: (theirs) => gateway.exchangeHello(theirs),
        fetch: binding.fetches.serve,
        peer: (ends) => {
          const peer = binding.dialer.resolvePeer(ends)
          return "address" in peer ? { ...peer, address: this.route(id, peer.address) } : peer
        },
        onProtocolError: (remote, reason) => process.onProtocolError(remote, reason)
      })
    )
    binding.start()
    this.running.set(id, { process, binding, listener, log, gateway, client })
  }

  /** Stops a node as if its process had been killed. */
  async kill(id: NodeId): Promise<void> {
    const killed = this.running.get(id)
    if (killed === undefined) return
    this.running.delete(id)
    for (const proxy of this.around(id, true)) proxy.cut()
    killed.gateway.close()
    killed.client.close()
    killed.binding.stop()
    killed.process.close(STOPPING)
    await Effect.runPromise(killed.listener.close)
    // Let pending writes finish before the next incarnation reads the disk.
    while (killed.log.durable < killed.log.appended) {
      killed.log.flush()
      await new Promise(setImmediate)
    }
  }

  /** @param change Overrides for the client's transport or group configuration. */
  client(change: { transport?: Partial<Transport["Service"]>; group?: object } = {}): GroupClient {
    const { limits } = this
    const group = { ...this.group, ...change.group }
    const transport = { ...this.makeTransport("client"), ...change.transport }
    const client = new GroupClient({ group, transport, limits })
    this.clients.push(client)
    return client
  }

  async close(): Promise<void> {
    for (const client of this.clients) client.close()
    await Promise.all([...this.running.keys()].map((id) => this.kill(id)))
    await Promise.all([...this.proxies.values()].map((proxy) => proxy.close()))
  }

  /** Returns the address of the proxy through which `from` reaches a node. */
  private route(from: From, address: string): string {
    const [, scheme = "", target] = /^(tcp:\/\/)?(.*)$/.exec(address)!
    const to = this.ids.find((id) => this.group.addresses.get(id) === target)!
    return scheme + (this.proxies.get(formatRoute(from, to))?.address ?? target)
  }

  /** Wraps the production transport so that it dials through the proxies. */
  private makeTransport(from: From): Transport["Service"] {
    const real = makeConnectTransport(this.limits)
    const route = (address: string): string => this.route(from, address)
    const dialling: Transport["Service"] = {
      ...real,
      dial: (address, events) => real.dial(route(address), events),
      dialUnary: (peer, events) =>
        real.dialUnary!({ ...peer, address: route(peer.address) }, events),
      openFetchChannel: (address, limits) => real.openFetchChannel(route(address), limits)
    }
    const { transport: kind } = this.options
    if (from !== "client" || kind === "http2" || kind === "tcp") return dialling
    return {
      ...dialling,
      openUnaryChannel: (options) =>
        openUnaryChannel({ ...options, address: route(options.address) })
    }
  }
}
