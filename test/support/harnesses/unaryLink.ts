/**
 * Two hosts that share one channel over a unary link. The test controls the delivery of calls and
 * responses, and can reorder, duplicate, delay or drop them.
 */
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import type { ConnectionEvents, Encryption, UnaryEndpoints } from "../../../src/base/ports.ts"
import type { Prng } from "../../../src/base/prng.ts"
import type { Channel } from "../../../src/link/channel.ts"
import type { Handshake } from "../../../src/link/handshake.ts"
import { LinkPool, type PersistentChannel, REPLACED } from "../../../src/link/linkPool.ts"
import type { LinkCall } from "../../../src/link/unary/unaryHeaders.ts"
import { type LinkReply, UnaryLink } from "../../../src/link/unary/unaryLink.ts"
import type { Goodbye } from "../../../src/wire/goodbye.ts"
import { getMethodId } from "../../../src/wire/messages/message.ts"
import { ChannelRecorder, makeHello, plaintextAcceptor, plaintextDialer } from "./link.ts"

export const PHASE = "rb.v1.ReliableBroadcast/Echo"

/** A call or response in flight. */
interface InFlightCall {
  readonly call: LinkCall
  /** The response, or `undefined` if the call itself is in flight. */
  readonly reply?: LinkReply
  readonly run: (net: UnaryNet) => void
  /** Reports a failure to the caller. */
  readonly lose: () => void
}

export interface UnaryNetOptions {
  readonly limits?: Partial<Limits>
  readonly dialer?: () => Handshake
  readonly acceptor?: () => Handshake
  /** The encryption of the dialer and of the acceptor, which makes the hosts asynchronous. */
  readonly encryption?: readonly [Encryption, Encryption]
  /** If set, the acceptor rejects the first call with this error. */
  readonly refusal?: Goodbye
}

/** One of the two hosts. Node 1 is the dialer, and node 2 is the acceptor. */
export class Host extends ChannelRecorder {
  readonly links: LinkPool
  readonly node: number
  /** The unary links, keyed by ID. */
  readonly unary = new Map<string, UnaryLink>()
  /** The sequence numbers of the phase messages received on each channel. */
  readonly heard = new Map<Channel, ReadonlyArray<number>>()
  keep: PersistentChannel | undefined
  constructor(net: UnaryNet, node: number) {
    super({
      hello: makeHello(node),
      // A delayed call can open a channel after a newer one. Like a real node, close the previous
      // channel, so that the peer opens another.
      opened: () => this.channel?.close(REPLACED),
      receive: (channel, message) => {
        if (message.kind !== "phase") return
        const heard = this.heard.get(channel) ?? []
        this.heard.set(channel, [...heard, message.sequence])
      }
    })
    this.node = node
    this.links = new LinkPool({
      limits: net.limits,
      clock: { nowMs: () => net.nowMs },
      random: (below) => net.prng.below(below),
      dial: (_, events, { unary }) => net.dial(this, events, unary!),
      encryption: net.options.encryption?.[node - 1],
      makeAcceptHandshake: () => net.options.acceptor?.() ?? plaintextAcceptor(),
      scheduleFlush: () => {},
      onLinkEnd: (_, end) => net.broke.push(end.text)
    })
  }
}

export class UnaryNet {
  nowMs = 1_000
  readonly limits: Limits
  readonly prng: Prng
  readonly options: UnaryNetOptions
  readonly broke: Array<string> = []
  inFlight: Array<InFlightCall> = []
  readonly made: Array<LinkCall> = []
  readonly laters: Array<() => void> = []
  readonly dialer: Host
  readonly acceptor: Host
  private linkCount = 0

  constructor(prng: Prng, options: UnaryNetOptions = {}) {
    this.prng = prng
    this.options = options
    this.limits = { ...LIMITS, ...options.limits }
    this.dialer = new Host(this, 1)
    this.acceptor = new Host(this, 2)
    this.acceptor.links.offer(
      { name: "g", digest: makeHello(2).groupDigest },
      () => this.acceptor.port
    )
    this.dialer.keep = this.dialer.links.openPersistentChannel(
      {
        name: "2",
        address: "2",
        key: options.encryption && new Uint8Array(32),
        unary: { group: "g", from: 1, to: 2 },
        handshake: () => options.dialer?.() ?? plaintextDialer()
      },
      { ...this.dialer.port, onDialFailed: () => {} }
    )
  }

  get hosts(): readonly [Host, Host] {
    return [this.dialer, this.acceptor]
  }

  dial(host: Host, events: ConnectionEvents | undefined, unary: UnaryEndpoints): UnaryLink {
    const link = (++this.linkCount).toString(16).padStart(32, "0")
    return this.linkOf(host, { ...unary, link }, events)
  }

  private linkOf(
    host: Host,
    route: UnaryEndpoints & { readonly link: string },
    events?: ConnectionEvents
  ): UnaryLink {
    const link: UnaryLink = new UnaryLink({
      limits: this.limits,
      remote: `node ${route.to}`,
      route,
      isDialer: route.from === 1,
      methodName: (method) => (method === getMethodId(PHASE) ? PHASE : undefined),
      call: (call, done) => this.call(this.hosts[route.to - 1]!, call, done),
      defer: (run) => this.laters.push(run),
      onEnd: () => void host.unary.delete(route.link)
    })
    link.events = events
    host.unary.set(route.link, link)
    return link
  }

  private call(to: Host, call: LinkCall, done: (reply: LinkReply) => void): void {
    this.made.push(call)
    let over = false
    const end = (reply: LinkReply): void => {
      if (over) return
      over = true
      done(reply)
    }
    const lose = (): void =>
      end({ body: new Uint8Array(0), code: "unavailable", detail: "lost", lost: true })
    const run = (): void =>
      this.deliver(to, call, (reply) => {
        this.inFlight.push({ call, reply, run: () => end(reply), lose })
      })
    this.inFlight.push({ call, run, lose })
  }

  private deliver(to: Host, call: LinkCall, answer: (reply: LinkReply) => void): void {
    const id = call.headers["quorate-link"]!
    const link = to.unary.get(id) ?? this.accept(to, id, call)
    if (link !== undefined) return link.handleCall(call, answer)
    const { refusal = { code: "not_ready", detail: "no such link" } } = this.options
    answer({ body: new Uint8Array(0), ...refusal })
  }

  private accept(to: Host, link: string, { headers }: LinkCall): UnaryLink | undefined {
    if (this.options.refusal !== undefined) return undefined
    if (headers["quorate-call"] !== "handshake" || headers["quorate-frame"] !== "1")
      return undefined
    const made = this.linkOf(to, { link, group: headers["quorate-group"]!, from: 2, to: 1 })
    made.events = to.links.accept(made)
    return made
  }

  /** Ends the turn by sending everything that is queued. */
  turn(): void {
    for (const host of this.hosts) host.links.flush()
    for (const run of this.laters.splice(0)) run()
  }

  /** Delivers one call or response, chosen at random by default. */
  move(at = this.prng.below(this.inFlight.length)): void {
    const [it] = this.inFlight.splice(at, 1)
    it?.run(this)
    this.turn()
  }

  /** Delivers calls and responses in random order until none are in flight. */
  settle(): void {
    this.turn()
    while (this.inFlight.length > 0) this.move()
  }

  /** Advances time, and delivers everything after each tick. */
  pass(ms: number): void {
    for (const end = this.nowMs + ms; this.nowMs < end;) {
      this.nowMs += this.limits.tickMs
      for (const { links } of this.hosts) links.tick()
      this.settle()
    }
  }
}
