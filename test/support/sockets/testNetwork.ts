/** The transports of a `SocketGroup`, optionally with a fault-injecting proxy on every route. */
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import type { NodeId } from "../../../src/base/NodeId.ts"
import type { Prng } from "../../../src/base/prng.ts"
import { makeConnectTransport } from "../../../src/platform-node/http2/connectTransport.ts"
import type { Transport } from "../../../src/runtime/transport/Transport.ts"
import { type ConnectionFaults, FaultProxy } from "../../../tools/lib/faultProxy.ts"
import { type MemoryNetwork, makeMemoryNetwork } from "../network/memoryTransport.ts"

/**
 * `tcp` runs links without HTTP/2, and with `unary`, members make unary calls. `slow http2` gives
 * each connection a random delay and bandwidth. `memory` replaces the sockets with the in-memory
 * transport.
 */
export type NetworkKind = "memory" | "http2" | "tcp" | "unary" | "slow http2"

export interface NetworkOptions {
  /** Defaults to `http2`. */
  readonly network?: NetworkKind | undefined
  /** The network to use with `memory`. Defaults to a new network. */
  readonly memory?: MemoryNetwork | undefined
  /** Routes every connection through a `FaultProxy`, whose faults derive from this seed. */
  readonly proxySeed?: number | undefined
  /** Overrides the limits of the transports, nodes and clients. */
  readonly limits?: Partial<Limits> | undefined
}

/** Timeouts with which a group recovers quickly from the faults of its proxies. */
export const SHORT_TIMEOUTS: Partial<Limits> = {
  // After a flipped bit in the length of an HTTP/2 frame, a link waits for bytes that never arrive.
  keepAliveMs: 400,
  silenceMsMax: 2_000,
  redialMsMin: 10,
  redialMsMax: 200,
  redialRejectedMsMax: 400
}

/** The party that dials: a node, or any client. */
type Dialer = NodeId | "client"

const drawSlowConnection = (random: Prng): ConnectionFaults => ({
  up: { delayMs: random.below(6), bytesPerMs: 20 + random.below(200) },
  down: { delayMs: random.below(6), bytesPerMs: 20 + random.below(200) }
})

export class TestNetwork {
  readonly kind: NetworkKind
  readonly limits: Limits
  /** The proxies, keyed by "FROM>TO", where FROM is a node ID or "client". */
  readonly proxies = new Map<string, FaultProxy>()
  private readonly options: NetworkOptions
  private readonly memory: MemoryNetwork
  private addresses: ReadonlyArray<string> = []

  constructor(options: NetworkOptions) {
    this.options = options
    this.kind = options.network ?? "http2"
    this.limits = { ...LIMITS, ...options.limits }
    this.memory = options.memory ?? makeMemoryNetwork()
  }

  /** Starts the proxies, if the options ask for any, in front of the nodes' addresses. */
  async open(addresses: ReadonlyArray<string>): Promise<void> {
    const { proxySeed } = this.options
    const isSlow = this.kind === "slow http2"
    if (proxySeed === undefined && !isSlow) return
    this.addresses = addresses
    const ids = addresses.map((_, i) => i + 1)
    for (const to of ids) {
      for (const from of [...ids, "client"].filter((other) => other !== to)) {
        const seed = (proxySeed ?? 1) * 1_000 + this.proxies.size
        const options = {
          target: addresses[to - 1]!,
          seed,
          ...(isSlow && { draw: drawSlowConnection })
        }
        this.proxies.set(`${from}>${to}`, await FaultProxy.open(options))
      }
    }
  }

  async close(): Promise<void> {
    await Promise.all([...this.proxies.values()].map((proxy) => proxy.close()))
  }

  /** Returns the proxies between a node and its peers, and its clients if `clients` is true. */
  around(id: NodeId, clients = false): ReadonlyArray<FaultProxy> {
    return [...this.proxies].flatMap(([name, proxy]) => {
      const [from, to] = name.split(">")
      const touches = from === String(id) || to === String(id)
      return touches && (clients || from !== "client") ? [proxy] : []
    })
  }

  /** Creates the transport of a node or a client. */
  makeTransport(from: Dialer): Transport["Service"] {
    if (this.kind === "memory") return this.memory.transport
    // Shorten the grace period, because clients are often still connected when a test ends.
    const direct = makeConnectTransport({ ...this.limits, shutdownMs: 200 })
    return this.proxies.size === 0 ? direct : this.throughProxies(from, direct)
  }

  private throughProxies(from: Dialer, direct: Transport["Service"]): Transport["Service"] {
    const route = (address: string): string => {
      const [, scheme = "", target = ""] = /^(tcp:\/\/)?(.*)$/.exec(address)!
      const to = this.addresses.indexOf(target) + 1
      return scheme + (this.proxies.get(`${from}>${to}`)?.address ?? target)
    }
    return {
      ...direct,
      dial: (address, events) => direct.dial(route(address), events),
      dialUnary: (peer, events) =>
        direct.dialUnary!({ ...peer, address: route(peer.address) }, events),
      // A node that accepts a unary link sends its own calls to the address that `peer` returns.
      listen: (address, server) => {
        const peer: typeof server.peer = (ends) => {
          const found = server.peer!(ends)
          return "address" in found ? { ...found, address: route(found.address) } : found
        }
        return direct.listen(address, Object.create(server, { peer: { value: peer } }))
      }
    }
  }
}
