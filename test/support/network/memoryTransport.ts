/** An in-memory transport, for tests and for groups whose nodes all run in one process. */
import * as Effect from "effect/Effect"
import { LIMITS } from "../../../src/base/limits.ts"
import {
  type Connection,
  type ConnectionEvents,
  HANDSHAKE_FRAME_BYTES_MAX,
  type Packet
} from "../../../src/base/ports.ts"
import type {
  HostServices,
  Listener,
  ListenFailure,
  Transport
} from "../../../src/runtime/transport/Transport.ts"

export interface MemoryNetwork {
  readonly transport: Transport["Service"]
  /** Breaks every connection to the host that listens at `address`. */
  readonly cut: (address: string) => void
  /**
   * Simulates the start of a graceful shutdown at `address`. It calls `onGoAway` on every
   * connection that was dialed to that address, but closes none of them.
   */
  readonly goAway: (address: string, reason: string) => void
  /** Returns the number of open connections. */
  readonly connections: () => number
}

/** One end of a connection. Packets wait in `incoming` until the next event loop iteration. */
class MemoryConnection implements Connection {
  readonly remote: string
  readonly address: string
  peer: MemoryConnection | undefined
  events: ConnectionEvents | undefined
  backlogBytes = 0
  readonly incoming: Array<Packet> = []
  /** The reason for closing, which is reported after the packets in `incoming` are delivered. */
  closeReason: string | undefined
  private readonly network: Network
  private frameBytesMax = HANDSHAKE_FRAME_BYTES_MAX
  private isDraining = false
  private isClosed = false

  constructor(network: Network, remote: string, address: string) {
    this.network = network
    this.remote = remote
    this.address = address
  }
  send(packet: Packet): void {
    if (this.isClosed || this.peer === undefined || this.peer.closeReason !== undefined) return
    this.backlogBytes += packet.frame.length
    this.peer.incoming.push(packet)
    this.network.scheduleDelivery(this.peer)
  }
  markAuthenticated(): void {
    this.frameBytesMax = LIMITS.batchBytesMax
  }
  goAway(reason: string): void {
    if (this.isDraining || this.isClosed) return
    this.isDraining = true
    this.events?.onGoAway(reason)
  }
  close(): void {
    this.end("closed locally")
    this.peer?.end("closed by the peer")
  }
  end(reason: string): void {
    if (this.closeReason !== undefined) return
    this.closeReason = reason
    this.network.scheduleDelivery(this)
  }
  deliver(): void {
    const packets = this.incoming.splice(0)
    for (const packet of packets) {
      if (packet.frame.length > this.frameBytesMax) {
        this.end(`message is too large: ${packet.frame.length} bytes`)
        this.peer?.end("connection reset")
        break
      }
      this.events?.onPacket(packet)
    }
    if (packets.length > 0) this.peer?.updateBacklog()
    if (this.closeReason === undefined || this.isClosed) return
    this.isClosed = true
    this.network.remove(this)
    this.events?.onClose(this.closeReason)
  }
  private updateBacklog(): void {
    this.backlogBytes = this.peer!.incoming.reduce((sum, { frame }) => sum + frame.length, 0)
    if (this.backlogBytes === 0 && !this.isClosed) this.events?.onDrain()
  }
}

class Network {
  private readonly hosts = new Map<string, HostServices>()
  private readonly ends = new Set<MemoryConnection>()
  private readonly waiting = new Set<MemoryConnection>()
  private scheduled = false

  /**
   * Schedules delivery for the next event loop iteration. With synchronous delivery, the receiver's
   * response could call back into the sender while the sender is still inside `send`.
   */
  scheduleDelivery(end: MemoryConnection): void {
    this.waiting.add(end)
    if (this.scheduled) return
    this.scheduled = true
    setImmediate(() => {
      this.scheduled = false
      const ends = [...this.waiting]
      this.waiting.clear()
      for (const waiting of ends) waiting.deliver()
    })
  }
  remove(end: MemoryConnection): void {
    this.ends.delete(end)
  }
  dial(address: string, events: ConnectionEvents): Connection {
    const dialerEnd = new MemoryConnection(this, address, address)
    dialerEnd.events = events
    this.ends.add(dialerEnd)
    const host = this.hosts.get(address)
    if (host === undefined) {
      dialerEnd.end("connection refused")
      return dialerEnd
    }
    const acceptorEnd = new MemoryConnection(this, "memory", address)
    this.ends.add(acceptorEnd)
    dialerEnd.peer = acceptorEnd
    acceptorEnd.peer = dialerEnd
    acceptorEnd.events = host.accept(acceptorEnd)
    return dialerEnd
  }
  listen(address: string, host: HostServices): Listener | ListenFailure {
    if (this.hosts.has(address)) {
      return { reason: "address already in use", hint: "give each host a unique address" }
    }
    this.hosts.set(address, host)
    const stopAccepting = () => {
      if (this.hosts.get(address) === host) this.hosts.delete(address)
    }
    return {
      stopAccepting,
      close: Effect.sync(() => {
        stopAccepting()
        this.cut(address)
      })
    }
  }
  cut(address: string): void {
    for (const end of this.ends) {
      if (end.address === address) end.end("connection reset")
    }
  }
  goAway(address: string, reason: string): void {
    for (const end of this.ends) if (end.remote === address) end.goAway(reason)
  }
  connections(): number {
    return this.ends.size / 2
  }
}

/** Creates an isolated network, whose hosts can reach only each other. */
export const makeMemoryNetwork = (): MemoryNetwork => {
  const network = new Network()
  return {
    transport: {
      dial: (address, events) => network.dial(address, events),
      listen: (address, host) =>
        Effect.suspend(() => {
          const listener = network.listen(address, host)
          return "reason" in listener ? Effect.fail(listener) : Effect.succeed(listener)
        })
    },
    cut: (address) => network.cut(address),
    goAway: (address, reason) => network.goAway(address, reason),
    connections: () => network.connections()
  }
}
