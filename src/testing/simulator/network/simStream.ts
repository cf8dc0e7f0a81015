/**
 * A simulated TCP connection between two hosts on the `links` network.
 *
 * Each direction has a send queue, a rate-limited socket and a delay, and delivers packets in
 * order. The connection can be reset at any byte, which each end detects at a different time. It
 * can also fail silently, in which case packets simply stop arriving.
 */
import { assert } from "../../../base/assert.ts"
import { Fifo } from "../../../base/fifo.ts"
import {
  type Connection,
  type ConnectionEvents,
  HANDSHAKE_FRAME_BYTES_MAX,
  type Packet
} from "../../../base/ports.ts"
import type { Prng } from "../../../base/prng.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import { computeDepartureMs, type LinkDelay } from "./linkDelay.ts"
import type { LinkGate } from "./linkGate.ts"
import { drawArrivalMs, type NetworkTiming } from "./simNetwork.ts"
import type { WanPath } from "./sites.ts"

/** 0 is the dialer, 1 the acceptor. */
export type Side = 0 | 1

export interface StreamOptions {
  readonly time: VirtualTime
  readonly random: Prng
  readonly timing: NetworkTiming
  /** Each side's outgoing WAN path, if the run has sites. */
  readonly paths: readonly [WanPath | undefined, WanPath | undefined]
  /** The address of the other end, for each side. */
  readonly remotes: readonly [string, string]
  /** Returns the socket's current bandwidth. */
  readonly bytesPerMs: (from: Side) => number
  /** Returns the time until which this side's packets are lost or held for retransmission. */
  readonly mutedUntilMs: (from: Side) => number
  /** The current delay of the packets that this side sends. */
  readonly delay: (from: Side) => LinkDelay
  /** Can hold back the packets that each side sends. */
  readonly gates: readonly [LinkGate, LinkGate]
  /** Returns the time until which the receiver is paused. Its packets queue up until then. */
  readonly pausedUntilMs: (to: Side) => number
  readonly onSent: (from: Side, packet: Packet) => void
  /** Returns the packets to deliver instead of `packet`. */
  readonly intercept: (to: Side, packet: Packet) => ReadonlyArray<Packet>
  /** Called once both ends have closed. */
  readonly onEnded: () => void
}

/** Packets that arrive together. */
interface Burst {
  readonly packets: Array<Packet>
}

/** The per-packet overhead of HTTP/2 and stream framing. */
const PACKET_EXTRA_BYTES = 14
/** The probability that a burst arrives in two parts. */
const SPLIT_PER_MILLE = 200
/** The probability that TCP retransmits a burst after a one-way partition instead of losing it. */
const RETRANSMIT_PER_MILLE = 400

const getPacketSize = ({ frame }: Packet): number => frame.length + PACKET_EXTRA_BYTES

const sum = (sizes: ReadonlyArray<number>): number => sizes.reduce((all, size) => all + size, 0)

class SimConnection implements Connection {
  readonly remote: string
  readonly queue = new Fifo<Packet>()
  backlogBytes = 0
  events: ConnectionEvents | undefined
  /** True once this end has detected that the connection is closed, or its process has exited. */
  isClosed = false
  closing = false
  draining = false
  isAuthenticated = false
  peerKey: Uint8Array | undefined
  private readonly scheduleFlush: () => void
  private readonly onSent: (packet: Packet) => void

  constructor(remote: string, onSent: (packet: Packet) => void, scheduleFlush: () => void) {
    this.remote = remote
    this.onSent = onSent
    this.scheduleFlush = scheduleFlush
  }
  send(packet: Packet): void {
    if (this.isClosed || this.closing) return
    this.onSent(packet)
    this.queue.push(packet)
    this.backlogBytes += getPacketSize(packet)
    this.scheduleFlush()
  }
  markAuthenticated(): void {
    this.isAuthenticated = true
  }
  close(): void {
    if (this.closing) return
    this.closing = true
    this.scheduleFlush()
  }
}

class Direction {
  /** The number of bytes that the socket can accept now. */
  budgetBytes = 0
  pumping = false
  /** The arrival time of the last packet sent. Later packets never overtake it. */
  lastMs = 0
  /** True once a packet has been lost, after which no later packet arrives. */
  dead = false
  readonly bursts = new Fifo<Burst>()
  /** Deliveries that are waiting for a paused process to resume. */
  readonly held = new Fifo<() => void>()
}

export class SimStream {
  readonly ends: readonly [SimConnection, SimConnection]
  /** True if packets were modified or forged. The checker then accepts protocol errors. */
  tampered = false
  readonly createdMs: number
  private readonly options: StreamOptions
  private readonly directions = [new Direction(), new Direction()] as const
  private connected = false
  private broken = false

  constructor(options: StreamOptions) {
    this.options = options
    this.createdMs = options.time.nowMs
    const end = (side: Side): SimConnection =>
      new SimConnection(
        options.remotes[side],
        (packet) => options.onSent(side, packet),
        () => this.scheduleFlush(side)
      )
    this.ends = [end(0), end(1)]
  }

  /** True while neither end has closed or started to close. */
  get isLive(): boolean {
    return this.ends.every(({ isClosed, closing }) => !isClosed && !closing)
  }

  /** Returns true if packets are waiting for this side's paused process. */
  hasHeldPackets(to: Side): boolean {
    return this.directions[to === 0 ? 1 : 0].held.length > 0
  }

  /** Completes the connection on the acceptor's side, and starts sending the queued packets. */
  connect(acceptorEvents: ConnectionEvents): void {
    this.ends[1].events = acceptorEvents
    this.connected = true
    for (const side of [0, 1] as const) this.scheduleFlush(side)
  }

  /** Fails the dial with "connection refused" after a delay. */
  refuse(delayMs: number): void {
    this.ends[1].isClosed = true
    this.options.time.after(delayMs, () => this.finishClose(0, "connection refused"))
  }

  /** Resets the connection. A random prefix of the bytes in flight still arrives. */
  break(): void {
    if (this.broken) return
    this.broken = true
    const { random, time, timing } = this.options
    for (const side of [0, 1] as const) {
      this.cutAnywhere(this.directions[side])
      const delayMs = random.chance(500) ? 0 : random.below(timing.noticeMsMax)
      time.after(delayMs, () => this.finishClose(side, "connection reset"))
    }
  }

  /** Closes one end at once, as TLS does after a forged record. The peer then sees a reset. */
  abort(side: Side): void {
    this.break()
    this.finishClose(side, "a TLS record was forged")
  }

  /** Handles a process exit. The peer sees either a reset or, as after a power loss, nothing. */
  abandon(side: Side): void {
    this.ends[side].isClosed = true
    if (this.options.random.chance(500)) this.break()
    else for (const direction of this.directions) direction.dead = true
    this.checkEnded()
  }

  /** Signals that a proxy is draining (HTTP/2 GOAWAY). This stream stays open. */
  drain(side: Side): void {
    const end = this.ends[side]
    if (end.isClosed || end.draining || !this.connected) return
    end.draining = true
    end.events?.onGoAway("a proxy is draining")
  }

  /** Closes the connection gracefully, as a proxy does at the end of its drain period. */
  finish(): void {
    for (const end of this.ends) end.close()
  }

  /** Sends a packet that did not come from the link layer. */
  inject(from: Side, packet: Packet): void {
    this.tampered = true
    this.ends[from].send(packet)
  }

  private scheduleFlush(side: Side): void {
    const direction = this.directions[side]
    const { time } = this.options
    if (!this.connected) {
      if (this.ends[side].closing) time.after(1, () => this.finishClose(side, "closed locally"))
      return
    }
    if (direction.pumping) return
    direction.pumping = true
    time.after(0, () => this.flush(side))
  }

  /** Moves packets from the queue to the socket, as far as its rate allows. */
  private flush(side: Side): void {
    const { time, bytesPerMs } = this.options
    const [direction, end] = [this.directions[side], this.ends[side]]
    direction.pumping = false
    if (end.isClosed || this.broken) return
    const rate = bytesPerMs(side)
    direction.budgetBytes = Math.max(direction.budgetBytes, rate)
    const leaving: Array<Packet> = []
    let next = end.queue.peek()
    for (
      ;
      next !== undefined && getPacketSize(next) <= direction.budgetBytes;
      next = end.queue.peek()
    ) {
      end.queue.shift()
      direction.budgetBytes -= getPacketSize(next)
      end.backlogBytes -= getPacketSize(next)
      leaving.push(next)
    }
    if (leaving.length > 0) this.transmit(side, leaving)
    if (next !== undefined) {
      const waitMs = Math.ceil((getPacketSize(next) - direction.budgetBytes) / rate)
      direction.budgetBytes = getPacketSize(next)
      direction.pumping = true
      return time.after(waitMs, () => this.flush(side))
    }
    direction.budgetBytes = 0
    assert(end.backlogBytes === 0, "the queue is empty, but its byte count is not 0")
    if (end.closing) return this.closeGracefully(side)
    if (leaving.length > 0) end.events?.onDrain()
  }

  private transmit(from: Side, packets: Array<Packet>): void {
    const { random } = this.options
    if (packets.length > 1 && random.chance(SPLIT_PER_MILLE)) {
      const at = 1 + random.below(packets.length - 1)
      this.burst(from, packets.slice(0, at))
      return this.burst(from, packets.slice(at))
    }
    this.burst(from, packets)
  }

  private burst(from: Side, packets: Array<Packet>): void {
    const direction = this.directions[from]
    const arrivesMs = this.scheduleArrival(from, sum(packets.map(getPacketSize)))
    if (direction.dead) return
    const burst = { packets }
    direction.bursts.push(burst)
    this.atArrival(from, arrivesMs, () => {
      direction.bursts.shift()
      const to = from === 0 ? 1 : 0
      this.whenAwake(from, () => this.arrive(to, burst))
    })
  }

  private atArrival(from: Side, arrivesMs: number, then: () => void): void {
    const { time, gates } = this.options
    time.at(arrivesMs, () => gates[from].pass(then))
  }

  /** Runs `then` as soon as the receiving process is not paused, preserving delivery order. */
  private whenAwake(from: Side, then: () => void): void {
    const { time, pausedUntilMs } = this.options
    const { held } = this.directions[from]
    const pausedMs = pausedUntilMs(from === 0 ? 1 : 0) - time.nowMs
    if (pausedMs <= 0 && held.length === 0) return then()
    held.push(then)
    if (held.length > 1) return
    time.after(Math.max(0, pausedMs), () => {
      for (let next = held.peek(); next !== undefined; next = held.peek()) {
        next()
        held.shift()
      }
    })
  }

  /** Draws a burst's arrival time, which is after all earlier bursts and any one-way partition. */
  private scheduleArrival(from: Side, bytes = 0): number {
    const { time, random, timing, mutedUntilMs, delay, paths } = this.options
    const direction = this.directions[from]
    const mutedMs = Math.max(time.nowMs, mutedUntilMs(from))
    if (mutedMs > time.nowMs && !random.chance(RETRANSMIT_PER_MILLE)) direction.dead = true
    const departureMs = computeDepartureMs(delay(from), mutedMs)
    const arrivesMs = drawArrivalMs(paths[from], bytes, time.nowMs, departureMs, random, timing)
    return (direction.lastMs = Math.max(direction.lastMs, arrivesMs))
  }

  private arrive(to: Side, { packets }: Burst): void {
    const end = this.ends[to]
    for (const packet of packets) {
      for (const arrived of this.options.intercept(to, packet)) {
        if (end.isClosed) return
        if (!end.isAuthenticated && arrived.frame.length > HANDSHAKE_FRAME_BYTES_MAX) {
          return this.break()
        }
        end.events?.onPacket(arrived)
      }
    }
  }

  private cutAnywhere(direction: Direction): void {
    const bursts = direction.bursts.toArray()
    const bytes = bursts.flatMap(({ packets }) => packets.map(getPacketSize))
    let remainingBytes = this.options.random.below(1 + sum(bytes))
    for (const { packets } of bursts) {
      const firstLost = packets.findIndex((packet) => (remainingBytes -= getPacketSize(packet)) < 0)
      if (firstLost >= 0) packets.splice(firstLost)
    }
    direction.dead = true
  }

  /** Closes the connection once the packets that this side has sent have arrived. */
  private closeGracefully(side: Side): void {
    const other = side === 0 ? 1 : 0
    const arrivesMs = this.scheduleArrival(side)
    const direction = this.directions[side]
    this.atArrival(side, arrivesMs, () => {
      if (!direction.dead) this.whenAwake(side, () => this.finishClose(other, "closed by the peer"))
      this.finishClose(side, "closed locally")
    })
  }

  private finishClose(side: Side, reason: string): void {
    const end = this.ends[side]
    if (end.isClosed) return
    end.isClosed = true
    end.events?.onClose(reason)
    this.checkEnded()
  }

  private checkEnded(): void {
    if (this.ends.every(({ isClosed }) => isClosed)) this.options.onEnded()
  }
}
