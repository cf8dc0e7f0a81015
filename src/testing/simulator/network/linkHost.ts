/**
 * One process on the `links` network. It runs the production `LinkPool` over simulated streams, and
 * reports every channel event to the stream's checker.
 *
 * A stream stands in for a TCP connection. In this file, a session is the result of a link's
 * handshake, not a client's session.
 */
import type { Limits } from "../../../base/limits.ts"
import type { Connection, ConnectionEvents, Signer } from "../../../base/ports.ts"
import type { Prng } from "../../../base/prng.ts"
import type { Channel, ChannelPort } from "../../../link/channel.ts"
import {
  type Handshake,
  type LinkSession,
  makeAcceptorHandshake,
  makeDialerHandshake
} from "../../../link/handshake.ts"
import { LinkPool } from "../../../link/linkPool.ts"
import type { Hello } from "../../../wire/channelHello.ts"
import type { Goodbye } from "../../../wire/goodbye.ts"
import type { SecurityLevel } from "../../../wire/linkHello.ts"
import type { Message } from "../../../wire/messages/message.ts"
import type { StreamChecker } from "../../invariants/checkStreams.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import { type Endpoint, GROUP, getEndpoint, isNode, type PortFactory } from "./endpoints.ts"
import type { Side, SimStream } from "./simStream.ts"
import { START_MS } from "./world.ts"

/** One side's view of a stream. */
export interface StreamEnd {
  readonly stream: SimStream
  readonly side: Side
  readonly checker: StreamChecker
}

/** The environment that all processes on the network share. */
export interface LinkWorld {
  readonly time: VirtualTime
  readonly limits: Limits
  readonly security: SecurityLevel
  readonly getSigner: (endpoint: Endpoint) => Signer
  /** Returns the endpoint that owns a public key. */
  readonly findKeyOwner: (key: Uint8Array) => Endpoint | undefined
  readonly dial: (from: Endpoint, to: Endpoint, events: ConnectionEvents) => StreamEnd
  readonly onSent: (from: Endpoint, to: Endpoint, kind: Message["kind"], bytes: number) => void
  /** Called when an endpoint loses its last channel to a peer. */
  readonly onDown: () => void
}

type Port = ChannelPort & { readonly failed?: () => void }

export class LinkHost {
  readonly endpoint: Endpoint
  readonly links: LinkPool
  private readonly world: LinkWorld
  private readonly portTo: PortFactory
  private readonly random: Prng
  /** The stream of each link session. */
  private readonly streams = new WeakMap<LinkSession, StreamEnd>()
  /** The stream that is being dialed or accepted, for which the pool is creating a handshake. */
  private connecting: { stream: StreamEnd | undefined } = { stream: undefined }
  /** The peer of each open channel, or `undefined` for a channel of noisyNeighbor.ts. */
  private readonly open = new Map<Channel, Endpoint | undefined>()
  /** The process is suspended until this time. */
  pausedUntilMs = 0
  private woken = false
  private dead = false

  constructor(world: LinkWorld, endpoint: Endpoint, portTo: PortFactory, random: Prng) {
    this.endpoint = endpoint
    this.world = world
    this.portTo = portTo
    this.random = random
    const { limits, time } = world
    this.links = new LinkPool({
      limits,
      clock: { nowMs: () => START_MS + time.nowMs },
      random: (below) => random.below(below),
      dial: (address, events) => {
        const stream = world.dial(endpoint, Number(address), events)
        this.connecting.stream = stream
        return stream.stream.ends[0]
      },
      ...(isNode(endpoint) && {
        makeAcceptHandshake: () => this.trackSession(this.makeAcceptorHandshake())
      }),
      scheduleFlush: () => this.wake(),
      onLinkEnd: () => {}
    })
    if (isNode(endpoint)) this.offer(GROUP.name, portTo())
    const tick = (): void => {
      if (this.dead) return
      const pausedMs = this.pausedUntilMs - time.nowMs
      if (pausedMs > 0) return time.after(pausedMs, tick)
      this.links.tick()
      time.after(limits.tickMs, tick)
    }
    time.after(random.below(limits.tickMs), tick)
  }

  /** Maintains a channel to a node. The default port belongs to the group under test. */
  keepChannel(peer: Endpoint, port: Port = this.portTo(peer)): void {
    const { security, getSigner } = this.world
    const expectedKey = getSigner(peer).publicKey
    const handshake = (): Handshake => {
      this.connecting = { stream: undefined }
      return this.trackSession(makeDialerHandshake({ security, expectedKey }))
    }
    const onDialFailed = (): void => {
      if (!this.dead) port.failed?.()
    }
    const target = { name: String(peer), address: String(peer), handshake }
    this.links.openPersistentChannel(target, { ...this.withChecks(port), onDialFailed })
  }

  offer(name: string, port: Port): void {
    const checked = this.withChecks(port)
    this.links.offer({ name, digest: GROUP.digest }, () => checked)
  }

  accept(end: StreamEnd, connection: Connection): ConnectionEvents {
    this.connecting = { stream: end }
    return this.links.accept(connection)
  }

  /** Returns the newest open channel to a peer. */
  channelTo(peer: Endpoint): Channel | undefined {
    return [...this.open].findLast(([, end]) => end === peer)?.[0]
  }

  /** Writes a raw frame to a channel's stream, bypassing the link layer. */
  inject(channel: Channel, frame: Uint8Array): void {
    const { stream, side } = this.getStream(channel)
    stream.inject(side, { frame })
  }

  suspend(untilMs: number): void {
    this.pausedUntilMs = Math.max(this.pausedUntilMs, untilMs)
  }

  /** Kills the process. Its ports receive no further callbacks. */
  kill(): void {
    this.dead = true
  }

  private getStream(channel: Channel): StreamEnd {
    return this.streams.get(channel.session!)!
  }

  /** Wraps a port so that the stream's checker observes every event on its channels. */
  private withChecks(port: Port): ChannelPort {
    return {
      hello: port.hello,
      check: (peerHello, channel) =>
        this.checkKey(peerHello, channel) ?? port.check(peerHello, channel),
      onOpen: (channel, peerHello) => {
        const { checker, side } = this.getStream(channel)
        checker.onOpened(side)
        this.watch(channel, peerHello)
        if (!this.dead) port.onOpen(channel, peerHello)
      },
      receive: (channel, message) => {
        const { checker, side } = this.getStream(channel)
        checker.onReceived(side, channel.number, message)
        if (!this.dead) port.receive(channel, message)
      },
      onFragment: (channel, bytes) => {
        if (!this.dead) port.onFragment?.(channel, bytes)
      },
      onClose: (channel, end) => {
        const peer = this.open.get(channel)
        const wasOpen = this.open.delete(channel)
        const stream = channel.session && this.getStream(channel)
        stream?.checker.onClosed(stream.side, wasOpen, end)
        if (this.dead) return
        if (peer !== undefined && this.channelTo(peer) === undefined) this.world.onDown()
        port.onClose(channel, end)
      }
    }
  }

  /** Counts all messages that the channel sends, and passes them to the stream's checker. */
  private watch(channel: Channel, peerHello: Hello): void {
    const { checker, side } = this.getStream(channel)
    const peer = peerHello.group === GROUP.name ? getEndpoint(peerHello) : undefined
    this.open.set(channel, peer)
    const send = channel.send.bind(channel)
    channel.send = (message) => {
      if (channel.isClosed) return
      const bytes = checker.onSent(side, channel.number, message)
      if (peer !== undefined) this.world.onSent(this.endpoint, peer, message.kind, bytes)
      send(message)
    }
  }

  private checkKey(peerHello: Hello, { session }: Channel): Goodbye | undefined {
    const peerKey = session?.peerKey
    if (peerKey === undefined) return undefined
    if (this.world.findKeyOwner(peerKey) === getEndpoint(peerHello)) return undefined
    return { code: "unauthenticated", detail: "the host key belongs to a different endpoint" }
  }

  private makeAcceptorHandshake(): Handshake {
    const { security, findKeyOwner } = this.world
    const unknown: Goodbye = { code: "unauthenticated", detail: "unknown host key" }
    return makeAcceptorHandshake({
      securityLevels: [security],
      allow: (key) => (findKeyOwner(key) === undefined ? unknown : undefined)
    })
  }

  /** Wraps a handshake to associate the resulting session with the stream that is connecting. */
  private trackSession(handshake: Handshake): Handshake {
    const connecting = this.connecting
    return {
      ...handshake,
      receive: (hello, peerKey) => {
        const session = handshake.receive(hello, peerKey)
        if (!("code" in session)) this.streams.set(session, connecting.stream!)
        return session
      }
    }
  }

  private wake(): void {
    if (this.woken) return
    this.woken = true
    const { time } = this.world
    const pausedMs = Math.max(0, this.pausedUntilMs - time.nowMs)
    time.after(pausedMs + this.random.below(2), () => {
      this.woken = false
      if (!this.dead) this.links.flush()
    })
  }
}
