/** One process on the `links` network. From `LinkPool` down it runs the code of production. */
import type { Limits } from "../../../base/limits.ts"
import type { Connection, ConnectionEvents, Signer } from "../../../base/ports.ts"
import type { Prng } from "../../../base/prng.ts"
import type { Channel, ChannelPort } from "../../../link/link.ts"
import { LinkPool } from "../../../link/linkPool.ts"
import {
  acceptorHandshake,
  dialerHandshake,
  type Handshake,
  type LinkSession
} from "../../../link/security/handshake.ts"
import type { Hello } from "../../../wire/channelHello.ts"
import type { Goodbye } from "../../../wire/goodbye.ts"
import type { LinkStrength } from "../../../wire/linkHello.ts"
import type { Message } from "../../../wire/messages/message.ts"
import type { StreamChecker } from "../../invariants/checkStreams.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import { endpointOf, GROUP, isNode } from "./endpoints.ts"
import type { SimCrypto } from "./simCrypto.ts"
import type { Endpoint, PortTo } from "./simNetwork.ts"
import type { Side, SimStream } from "./simStream.ts"
import { START_MS } from "./world.ts"

/** A stream as one of its ends knows it. */
export interface StreamEnd {
  readonly stream: SimStream
  readonly side: Side
  readonly checker: StreamChecker
}

/** The parts that all processes share. */
export interface LinkWorld {
  readonly time: VirtualTime
  readonly limits: Limits
  readonly strength: LinkStrength
  readonly crypto: SimCrypto
  readonly signerOf: (endpoint: Endpoint) => Signer
  /** Finds the endpoint that has this key. */
  readonly ownerOf: (key: Uint8Array) => Endpoint | undefined
  readonly dial: (from: Endpoint, to: Endpoint, events: ConnectionEvents) => StreamEnd
  readonly sent: (from: Endpoint, to: Endpoint, kind: Message["kind"], bytes: number) => void
  /** An endpoint has lost its last channel to a peer. */
  readonly down: () => void
}

type Port = ChannelPort & { readonly failed?: () => void }

export class LinkHost {
  readonly endpoint: Endpoint
  readonly links: LinkPool
  private readonly world: LinkWorld
  private readonly portTo: PortTo
  private readonly random: Prng
  /** The stream of each link session. */
  private readonly streams = new WeakMap<LinkSession, StreamEnd>()
  /** The stream that is being dialled or accepted. The pool makes its handshake meanwhile. */
  private making: { stream: StreamEnd | undefined } = { stream: undefined }
  /** The peers of open channels; `undefined` for channels of the noisy group. */
  private readonly open = new Map<Channel, Endpoint | undefined>()
  /** The process is suspended until this time. */
  pausedUntilMs = 0
  private woken = false
  private dead = false

  constructor(world: LinkWorld, endpoint: Endpoint, portTo: PortTo, random: Prng) {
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
        this.making.stream = stream
        return stream.stream.ends[0]
      },
      ...(isNode(endpoint) && { accepting: () => this.tracked(this.accepting()) }),
      wake: () => this.wake(),
      broke: () => {}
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

  /** Keeps a channel to a node, of the run's group or another. */
  keep(peer: Endpoint, port: Port = this.portTo(peer)): void {
    const { strength, crypto: suite, signerOf } = this.world
    const expected = signerOf(peer).publicKey
    const keys = { suite, signer: signerOf(this.endpoint), expected }
    const handshake = (): Handshake => {
      this.making = { stream: undefined }
      return this.tracked(dialerHandshake({ strength, ...(strength !== "plaintext" && keys) }))
    }
    const failed = (): void => {
      if (!this.dead) port.failed?.()
    }
    const target = { name: String(peer), address: String(peer), handshake }
    this.links.keepChannel(target, { ...this.checked(port), failed })
  }

  offer(name: string, port: Port): void {
    this.links.offer({ name, digest: GROUP.digest }, this.checked(port))
  }

  accept(end: StreamEnd, connection: Connection): ConnectionEvents {
    this.making = { stream: end }
    return this.links.accept(connection)
  }

  /** The newest open channel to an endpoint. */
  channelTo(peer: Endpoint): Channel | undefined {
    return [...this.open].findLast(([, end]) => end === peer)?.[0]
  }

  /** Writes bytes that no link sends into the stream of a channel. */
  inject(channel: Channel, frame: Uint8Array): void {
    const { stream, side } = this.streamOf(channel)
    stream.inject(side, { frame })
  }

  /** Suspends the process. */
  suspend(untilMs: number): void {
    this.pausedUntilMs = Math.max(this.pausedUntilMs, untilMs)
  }

  /** Ends the process. Its ports are not called any more. */
  die(): void {
    this.dead = true
  }

  private streamOf(channel: Channel): StreamEnd {
    return this.streams.get(channel.session!)!
  }

  /** Wraps the port, so that the stream's checker sees all messages of its channels. */
  private checked(port: Port): ChannelPort {
    return {
      hello: port.hello,
      check: (theirs, channel) => this.checkKey(theirs, channel) ?? port.check(theirs, channel),
      opened: (channel, theirs) => {
        const { checker, side } = this.streamOf(channel)
        checker.opened(side)
        this.watch(channel, theirs)
        if (!this.dead) port.opened(channel, theirs)
      },
      receive: (channel, message) => {
        const { checker, side } = this.streamOf(channel)
        checker.received(side, channel.number, message)
        if (!this.dead) port.receive(channel, message)
      },
      closed: (channel, end) => {
        const peer = this.open.get(channel)
        const wasOpen = this.open.delete(channel)
        const stream = channel.session && this.streamOf(channel)
        stream?.checker.closed(stream.side, wasOpen, end)
        if (this.dead) return
        if (peer !== undefined && this.channelTo(peer) === undefined) this.world.down()
        port.closed(channel, end)
      }
    }
  }

  /** Counts all messages that the channel sends, and passes them to the stream's checker. */
  private watch(channel: Channel, theirs: Hello): void {
    const { checker, side } = this.streamOf(channel)
    const peer = theirs.group === GROUP.name ? endpointOf(theirs) : undefined
    this.open.set(channel, peer)
    const send = channel.send.bind(channel)
    channel.send = (message) => {
      if (channel.isClosed) return
      const bytes = checker.sent(side, channel.number, message)
      if (peer !== undefined) this.world.sent(this.endpoint, peer, message.kind, bytes)
      send(message)
    }
  }

  private checkKey(theirs: Hello, { session }: Channel): Goodbye | undefined {
    const proven = session?.proven
    if (proven === undefined) return undefined
    if (this.world.ownerOf(proven.peerKey) === endpointOf(theirs)) return undefined
    return { code: "unauthenticated", detail: "its host has the key of another endpoint" }
  }

  private accepting(): Handshake {
    const { strength, crypto: suite, signerOf, ownerOf } = this.world
    const unknown: Goodbye = { code: "unauthenticated", detail: "nobody has this key" }
    return acceptorHandshake({
      strengths: [strength],
      allow: (key) => (ownerOf(key) === undefined ? unknown : undefined),
      ...(strength !== "plaintext" && { suite, signer: signerOf(this.endpoint) })
    })
  }

  /** Remembers the stream of the session that the handshake makes. */
  private tracked({ start, take }: Handshake): Handshake {
    const making = this.making
    return {
      start,
      take: (parts) => {
        const step = take(parts)
        if ("session" in step && step.session !== undefined)
          this.streams.set(step.session, making.stream!)
        return step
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
