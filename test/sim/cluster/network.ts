/**
 * The network between simulated machines, which carries links and plain RPCs.
 *
 * It behaves like TCP. Each connection delivers in order, and a partition delays packets until it
 * heals. A killed process resets its connections immediately. After a power cut, the peers see
 * silence until they send a packet to the rebooted machine.
 *
 * Invariant: a process sends and receives nothing after it has been killed.
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import type { Transport } from "quorate"
import { Cluster } from "../../../gen/quorate/v1/cluster_pb.ts"
import type { Prng } from "../../../src/base/prng.ts"
import { type CallNode, getTimeoutMs } from "../../../src/platform-node/cluster/service.ts"
import type { Scheduler, SimProcess } from "./scheduler.ts"

type Connection = ReturnType<Transport["Service"]["dial"]>
type ConnectionEvents = Parameters<Transport["Service"]["dial"]>[1]
type HostServices = Parameters<Transport["Service"]["listen"]>[1]
type Packet = Parameters<Connection["send"]>[0]

/** A process, and the address of its machine. */
export interface Endpoint {
  readonly process: SimProcess
  readonly address: string
}

interface Listener extends Endpoint {
  readonly host: HostServices
}

/** New connections to `address` reach `target`, as they do through a stale DNS entry. */
interface Route {
  readonly address: string
  readonly target: string
}

export class SimNetwork {
  private readonly scheduler: Scheduler
  private readonly random: Prng
  private readonly latencyMsMax: number
  private readonly listeners = new Map<string, Listener>()
  private readonly sockets = new Set<Socket>()
  private readonly poweredOff = new Set<string>()
  private readonly partitions = new Set<(from: string, to: string) => boolean>()
  private readonly routes = new Set<Route>()
  /** Callbacks that retry the deliveries blocked by a partition or a powered-off machine. */
  private stalled: Array<() => void> = []

  constructor(scheduler: Scheduler) {
    this.scheduler = scheduler
    this.random = scheduler.random.fork()
    this.latencyMsMax = this.random.pick([0.5, 2, 10])
  }

  /** Blocks packets for which `blocks` returns true. Returns a function that unblocks them. */
  partition(blocks: (from: string, to: string) => boolean): () => void {
    this.partitions.add(blocks)
    return () => {
      this.partitions.delete(blocks)
      this.resume()
    }
  }

  /** Returns a function that restores the correct route. */
  misroute(route: Route): () => void {
    this.routes.add(route)
    return () => void this.routes.delete(route)
  }
  private resolve(address: string): string {
    return [...this.routes].findLast((route) => route.address === address)?.target ?? address
  }

  powerOff(address: string): void {
    this.poweredOff.add(address)
  }
  powerOn(address: string): void {
    this.poweredOff.delete(address)
    this.resume()
  }

  /** Resets all connections of a process, as its kernel or a firewall would. */
  reset(process: SimProcess): void {
    for (const socket of this.sockets) if (socket.local.process === process) socket.reset()
  }

  transport(local: Endpoint): Transport["Service"] {
    return {
      // The simulation controls the task queues of Node.js, but not `MessageChannel`.
      dial: (address, events) => this.dial(local, this.resolve(address), events),
      // We model TLS by its guarantee: each end learns the key of the other.
      makeEncryption: ({ publicKey }) => ({
        dial: (events, open) => Object.assign(open(events), { key: publicKey }),
        accept: (outer, accept) => accept(Object.assign(outer, { key: publicKey }))
      }),
      listen: (_, host) =>
        Effect.sync(() => {
          const stopAccepting = this.listen({ ...local, host })
          const close = Effect.sync(() => {
            stopAccepting()
            for (const socket of this.sockets) if (socket.host === host) socket.close()
          })
          return { stopAccepting, close }
        })
    }
  }

  caller(local: Endpoint): CallNode {
    return async (address, change) => {
      const { name, input, output } = change ? Cluster.method.change : Cluster.method.getStatus
      const method = `${Cluster.typeName}/${name}`
      const body = toBinary(input, create(input, change))
      const call = { method, body, deadlineMs: getTimeoutMs(change) }
      return fromBinary(output, await this.request(local, this.resolve(address), call))
    }
  }

  private listen(listener: Listener): () => void {
    const { address, process } = listener
    if (process.isAlive) this.listeners.set(address, listener)
    return () => void (this.listeners.get(address) === listener && this.listeners.delete(address))
  }
  private listenerAt(address: string): Listener | undefined {
    const listener = this.listeners.get(address)
    return listener?.process.isAlive ? listener : undefined
  }

  private dial(local: Endpoint, address: string, events: ConnectionEvents): Connection {
    const client = new Socket(local, address, this.stream(local.address, address), this.sockets)
    client.events = events
    client.transmit(() => {
      const listener = this.listenerAt(address)
      const back = this.stream(address, local.address)
      if (listener === undefined) return back(() => client.end("connection refused"))
      const { host, process } = listener
      const server = new Socket(listener, local.address, back, this.sockets)
      server.host = host
      server.peer = client
      client.peer = server
      process.dispatch(() => (server.events = host.accept(server)))
    })
    return client
  }

  /** Sends one request over a new connection. */
  private request(
    local: Endpoint,
    address: string,
    call: Parameters<HostServices["unary"]>[0]
  ): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      if (!local.process.isAlive) return
      local.process.after(call.deadlineMs, () => reject(new Error(`${address}: timed out`)))
      const respond = (response: Uint8Array | undefined): void => {
        const settle = () =>
          response === undefined ? reject(new Error(`${address}: rejected`)) : resolve(response)
        this.stream(address, local.address)(() => local.process.dispatch(settle))
      }
      const arrive = (): void => {
        if (!local.process.isAlive) return
        const listener = this.listenerAt(address)
        if (listener === undefined) return respond(undefined)
        const { process, host } = listener
        process.dispatch(() =>
          host.unary(call, ({ code, body }) => {
            if (process.isAlive) respond(code === undefined ? body : undefined)
          })
        )
      }
      this.stream(local.address, address)(arrive)
    })
  }

  /** Returns one direction of a new connection. */
  private stream(from: string, to: string): Stream {
    const { scheduler, random } = this
    const arrived: Array<() => void> = []
    let lastMs = 0
    const deliver = (): void => {
      if (this.poweredOff.has(to) || this.isPartitioned(from, to)) this.stalled.push(deliver)
      else for (const action of arrived.splice(0)) action()
    }
    return (action) => {
      const latencyMs = (this.latencyMsMax * (100 + random.below(900))) / 1_000
      lastMs = Math.max(lastMs, scheduler.nowMs + latencyMs)
      scheduler.time.at(lastMs, () => arrived.push(action) === 1 && deliver())
    }
  }

  private isPartitioned(from: string, to: string): boolean {
    for (const blocks of this.partitions) if (from !== to && blocks(from, to)) return true
    return false
  }
  private resume(): void {
    const { time } = this.scheduler
    // TCP retransmits with a backoff, so the connections resume at different times.
    for (const deliver of this.stalled.splice(0)) time.after(this.random.below(200), deliver)
  }
}

/** Runs actions at the remote machine, in order. */
type Stream = (action: () => void) => void

class Socket implements Connection {
  readonly local: Endpoint
  readonly remote: string
  readonly backlogBytes = 0
  events: ConnectionEvents | undefined
  peer: Socket | undefined
  /** The local host's key, if it encrypts this connection. */
  key: Uint8Array | undefined
  /** The server that accepted this connection. */
  host: HostServices | undefined
  private readonly stream: Stream
  private readonly open: Set<Socket>

  constructor(local: Endpoint, remote: string, stream: Stream, open: Set<Socket>) {
    this.local = local
    this.remote = remote
    this.stream = stream
    this.open = open
    open.add(this)
  }

  get peerKey(): Uint8Array | undefined {
    return this.key && this.peer?.key
  }

  send({ frame }: Packet): void {
    if (!this.open.has(this)) return
    this.local.process.scheduler.hash.bytes(frame)
    const copy = { frame: new Uint8Array(frame) }
    this.transmit(() => this.peer?.receive(copy))
  }
  markAuthenticated(): void {}
  close(): void {
    if (!this.open.has(this) || !this.local.process.isAlive) return
    this.transmit(() => this.peer?.end("closed by the peer"))
    this.end("closed locally")
  }

  transmit(action: () => void): void {
    if (this.local.process.isAlive) this.stream(action)
  }
  reset(): void {
    this.stream(() => this.peer?.end("connection reset"))
    this.end("connection reset")
  }
  end(reason: string): void {
    if (this.open.delete(this)) this.local.process.after(0, () => this.events?.onClose(reason))
  }

  private receive(packet: Packet): void {
    const { process } = this.local
    if (!this.open.has(this)) return
    if (process.isAlive) process.dispatch(() => this.events?.onPacket(packet))
    else this.reset()
  }
}
