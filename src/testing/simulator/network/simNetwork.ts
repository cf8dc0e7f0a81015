/**
 * The `Network` interface, and its default implementation: the `envelopes` network.
 *
 * Running the production link layer makes a simulation about ten times slower. This network
 * therefore delivers whole messages, and models only what a node can observe of a connection: the
 * opening exchange of hello messages, delays, flow control and breaks. simLinks.ts runs the real
 * link layer instead.
 *
 * Invariant: each direction of a connection delivers a prefix of its messages, in order.
 */
import { assert } from "../../../base/assert.ts"
import { Fifo } from "../../../base/fifo.ts"
import { LIMITS } from "../../../base/limits.ts"
import type { Prng } from "../../../base/prng.ts"
import { formatGoodbye, type LinkEnd } from "../../../link/channel.ts"
import type { EndpointChannel } from "../../../server/endpoint.ts"
import type { Hello } from "../../../wire/channelHello.ts"
import { decodeMessage, encodeMessage } from "../../../wire/envelope.ts"
import type { Goodbye } from "../../../wire/goodbye.ts"
import type { Message } from "../../../wire/messages/message.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import { canSend, type Endpoint, isNode, type PortFactory, type SimPort } from "./endpoints.ts"
import { computeDepartureMs, type LinkDelay, NO_DELAY } from "./linkDelay.ts"
import { LinkGate } from "./linkGate.ts"
import { getNodeSite, type Sites, type Uplinks, WanPath } from "./sites.ts"
import { type Traffic, TrafficCounter } from "./traffic.ts"

/** Delays in integer milliseconds. */
export interface NetworkTiming {
  /** The maximum delay of an ordinary message. The minimum is 1 ms. */
  readonly delayMsMax: number
  /** The probability that a message takes up to `slowMsMax`, which also delays later messages. */
  readonly slowPerMille: number
  readonly slowMsMax: number
  /** The maximum delay before a connection attempt. */
  readonly dialMsMax: number
  /** Whether an endpoint skips the backoff after a node has rejected it as not ready. */
  readonly redialsAtOnce?: boolean
  /** The maximum time that an endpoint takes to detect a broken connection. */
  readonly noticeMsMax: number
  /** A topology that determines the message delays, replacing the random delays above. */
  readonly sites?: Sites | undefined
  /** The nodes' uplinks, which the networks of all epochs share. */
  readonly uplinks?: Uplinks
}

/** Draws the arrival time of bytes that are sent at `nowMs` and held until `departureMs`. */
export const drawArrivalMs = (
  path: WanPath | undefined,
  bytes: number,
  nowMs: number,
  departureMs: number,
  random: Prng,
  { delayMsMax, slowPerMille, slowMsMax }: NetworkTiming
): number => {
  if (path !== undefined)
    return Math.ceil(path.send(bytes, nowMs, (below) => random.below(below), departureMs))
  const slow = random.chance(slowPerMille)
  return departureMs + 1 + random.below(slow ? slowMsMax : delayMsMax)
}

/** Returns the WAN path between two endpoints. Like nodes, clients are placed round-robin. */
export const makePath = (
  { sites, uplinks }: NetworkTiming,
  from: Endpoint,
  to: Endpoint
): WanPath | undefined =>
  sites &&
  new WanPath(
    sites,
    getNodeSite(sites, from),
    getNodeSite(sites, to),
    isNode(from) ? uplinks?.(from) : undefined
  )

/** A simulated network: either `envelopes` ({@link SimNetwork}) or `links` (`SimLinks`). */
export interface Network {
  /** Makes two endpoints maintain a connection whenever both are attached. */
  readonly join: (dialer: Endpoint, acceptor: Endpoint) => void
  /** Connects an endpoint whose process has started. */
  readonly attach: (endpoint: Endpoint, portTo: PortFactory) => void
  /** Disconnects an endpoint whose process has exited. Its port receives no further callbacks. */
  readonly detach: (endpoint: Endpoint) => void
  /** Breaks the connection between two endpoints and prevents reconnection for `apartMs`. */
  readonly cut: (a: Endpoint, b: Endpoint, apartMs: number) => void
  /** Silently drops the messages from `from` to `to` for `muteMs`. */
  readonly mute: (from: Endpoint, to: Endpoint, muteMs: number) => void
  /** Delays the messages from `from` to `to`. Replaces an earlier delay of that direction. */
  readonly delay: (from: Endpoint, to: Endpoint, delay: LinkDelay) => void
  /** Returns what can hold back the messages from `from` to `to`, if the two are joined. */
  readonly getGate: (from: Endpoint, to: Endpoint) => LinkGate | undefined
  readonly heal: () => void
  /**
   * Sends arbitrary bytes on the newest channel between two endpoints.
   *
   * @param kind the message kind under which {@link traffic} counts the bytes
   * @returns false if `from` has no channel to `to`
   */
  send: (from: Endpoint, to: Endpoint, bytes: Uint8Array, kind?: string) => boolean
  readonly isUp: (from: Endpoint, to: Endpoint) => boolean
  /** Returns the totals so far, by direction and kind. `diffTraffic` compares two readings. */
  readonly traffic: () => ReadonlyArray<Traffic>
  readonly breaks: number
  /** Observes every delivered message. Only the `envelopes` network calls it. */
  received?: ((from: Endpoint, to: Endpoint, bytes: Uint8Array) => void) | undefined
}

/** Two endpoints that maintain a connection while both are running. */
interface Pair {
  /** The dialer and the acceptor. */
  readonly ends: readonly [Endpoint, Endpoint]
  /** The dialer's end of the newest connection, if it is not broken. */
  current: SimChannel | undefined
  /** The newest open channel of each end. */
  readonly open: [SimChannel | undefined, SimChannel | undefined]
  /** The time before which no new connection can be established. */
  blockedUntilMs: number
  /** For each end, the time before which its outgoing messages are dropped. */
  readonly mutedUntilMs: [number, number]
  readonly delays: [LinkDelay, LinkDelay]
  readonly gates: readonly [LinkGate, LinkGate]
  readonly traffic: readonly [TrafficCounter, TrafficCounter]
}

/** One end of a connection. */
class SimChannel implements EndpointChannel {
  id = 0
  client = ""
  peerHello: Hello | undefined
  readonly session = undefined
  readonly pair: Pair
  readonly side: 0 | 1
  readonly port: SimPort
  other!: SimChannel
  closed = false
  /** The arrival time of the last message sent. Later messages never overtake it. */
  lastMs = 0
  /** True once a message has been lost. As in a TCP stream, all later messages are lost too. */
  dead = false
  /** The bytes delivered since the port last called `release`. Delivery stops at `CREDIT_BYTES`. */
  unreleased = 0
  readonly waiting = new Fifo<Uint8Array>()
  readonly path: WanPath | undefined
  private readonly network: SimNetwork
  private cachedHello: Hello | undefined

  constructor(network: SimNetwork, pair: Pair, side: 0 | 1, port: SimPort) {
    this.network = network
    this.path = makePath(network.timing, pair.ends[side], pair.ends[1 - side]!)
    this.pair = pair
    this.side = side
    this.port = port
  }
  get localHello(): Hello {
    return (this.cachedHello ??= this.port.hello(this.peerHello))
  }
  get remote(): string {
    return String(this.pair.ends[1 - this.side])
  }
  send(message: Message): void {
    if (this.closed) return
    const { pair, side } = this
    this.network.send(pair.ends[side], pair.ends[1 - side]!, encodeMessage(message), message.kind)
  }
  release(): void {
    this.network.release(this)
  }
  close(goodbye: Goodbye): void {
    this.network.close(this, goodbye)
  }
}

/** The maximum time that an endpoint takes to detect that one direction has stopped working. */
const DEAD_MS_MAX = 1500
/** The delay before an endpoint redials after its hello was rejected. */
const REDIAL_REJECTED_MS = 1000
const CREDIT_BYTES = 32_768
const FRAGMENT_BYTES = LIMITS.fragmentBytes
const ENDPOINTS_MAX = 2_097_152
const CONNECTION_BROKEN: LinkEnd = {
  scope: "link",
  by: "us",
  goodbye: undefined,
  text: "the connection was lost"
}
const MALFORMED: Goodbye = { code: "malformed", detail: "unexpected message kind for this sender" }

/**
 * The `envelopes` network. Each pair of endpoints has one connection at a time, which delivers
 * messages in order after a random delay. When a connection breaks, its two ends detect that at
 * different times, and each loses the messages that arrive after that point. An end may even
 * receive a new connection before it detects the break.
 */
export class SimNetwork implements Network {
  private readonly time: VirtualTime
  private readonly random: Prng
  readonly timing: NetworkTiming
  private readonly ports = new Map<Endpoint, PortFactory>()
  private readonly pairs = new Map<number, Pair>()
  private readonly pairsByEndpoint = new Map<Endpoint, Array<Pair>>()
  received: Network["received"]
  /** The number of messages that were lost in breaks. */
  lost = 0
  breaks = 0

  constructor(time: VirtualTime, random: Prng, timing: NetworkTiming) {
    this.time = time
    this.random = random
    this.timing = timing
  }

  join(dialer: Endpoint, acceptor: Endpoint): void {
    const key = pairKey(dialer, acceptor)
    assert(!this.pairs.has(key), "the endpoints are already joined")
    const pair: Pair = {
      ends: [dialer, acceptor],
      current: undefined,
      open: [undefined, undefined],
      blockedUntilMs: 0,
      mutedUntilMs: [0, 0],
      delays: [NO_DELAY, NO_DELAY],
      gates: [new LinkGate(this.time), new LinkGate(this.time)],
      traffic: [new TrafficCounter(), new TrafficCounter()]
    }
    this.pairs.set(key, pair)
    for (const end of pair.ends) {
      const pairs = this.pairsByEndpoint.get(end)
      if (pairs === undefined) this.pairsByEndpoint.set(end, [pair])
      else pairs.push(pair)
    }
    this.scheduleDial(pair, 0)
  }

  attach(endpoint: Endpoint, portTo: PortFactory): void {
    assert(!this.ports.has(endpoint), "the endpoint is already attached")
    this.ports.set(endpoint, portTo)
    for (const pair of this.pairsByEndpoint.get(endpoint) ?? []) this.scheduleDial(pair, 0)
  }

  detach(endpoint: Endpoint): void {
    this.ports.delete(endpoint)
    for (const pair of this.pairsByEndpoint.get(endpoint) ?? []) {
      const side = getSide(pair, endpoint)
      const opening = side === 0 ? pair.current : pair.current?.other
      for (const end of [opening, pair.open[side]]) if (end !== undefined) end.closed = true
      pair.open[side] = undefined
      this.break(pair.current)
    }
  }

  cut(a: Endpoint, b: Endpoint, apartMs: number): void {
    const pair = this.pairs.get(pairKey(a, b))
    if (pair === undefined) return
    pair.blockedUntilMs = Math.max(pair.blockedUntilMs, this.time.nowMs + apartMs)
    this.break(pair.current)
    this.scheduleDial(pair, pair.blockedUntilMs - this.time.nowMs)
  }

  /**
   * Drops all messages from `from` to `to` for a while, leaving the other direction intact. The
   * connection appears open to both ends until the silence is detected.
   */
  mute(from: Endpoint, to: Endpoint, muteMs: number): void {
    const pair = this.pairs.get(pairKey(from, to))
    if (pair !== undefined) pair.mutedUntilMs[getSide(pair, from)] = this.time.nowMs + muteMs
  }

  delay(from: Endpoint, to: Endpoint, delay: LinkDelay): void {
    const pair = this.pairs.get(pairKey(from, to))
    if (pair !== undefined) pair.delays[getSide(pair, from)] = delay
  }

  getGate(from: Endpoint, to: Endpoint): LinkGate | undefined {
    const pair = this.pairs.get(pairKey(from, to))
    return pair?.gates[getSide(pair, from)]
  }

  /** Ends all effects of `cut` and `mute`. */
  heal(): void {
    for (const pair of this.pairs.values()) {
      pair.blockedUntilMs = 0
      pair.mutedUntilMs.fill(0)
      this.scheduleDial(pair, 0)
    }
  }

  send(from: Endpoint, to: Endpoint, bytes: Uint8Array, kind = "bytes"): boolean {
    const pair = this.pairs.get(pairKey(from, to))
    if (pair === undefined) return false
    const side = getSide(pair, from)
    const end = pair.open[side]
    if (end === undefined) return false
    pair.traffic[side].add(kind, bytes.length)
    const startMs = Math.max(this.time.nowMs, end.lastMs)
    const arrives = this.transmit(end, () => this.arrive(end.other, bytes), bytes.length)
    if (arrives && bytes.length > FRAGMENT_BYTES) this.reportFragments(end, bytes.length, startMs)
    return true
  }

  /** Spreads a large message over its time in transit, in which a link would deliver fragments. */
  private reportFragments({ other, lastMs }: SimChannel, bytes: number, startMs: number): void {
    const count = Math.ceil(bytes / FRAGMENT_BYTES)
    for (let i = 1; i <= count; i++) {
      const atMs = startMs + Math.floor(((lastMs - startMs) * i) / count)
      this.time.after(atMs - this.time.nowMs, () => {
        if (!other.closed && other.peerHello) other.port.onFragment?.(other, bytes / count)
      })
    }
  }

  isUp(from: Endpoint, to: Endpoint): boolean {
    const pair = this.pairs.get(pairKey(from, to))
    return pair?.open[getSide(pair, from)] !== undefined
  }

  traffic(): ReadonlyArray<Traffic> {
    return [...this.pairs.values()].flatMap(({ ends: [a, b], traffic }) => [
      ...traffic[0].rows(a, b),
      ...traffic[1].rows(b, a)
    ])
  }

  /** Records that the receiver has consumed its messages, which lets delivery resume. */
  release(end: SimChannel): void {
    end.unreleased = 0
    if (end.waiting.length === 0) return
    this.time.after(0, () => {
      while (end.waiting.length > 0 && end.unreleased < CREDIT_BYTES) {
        this.deliver(end, end.waiting.shift()!)
      }
    })
  }

  /** Closes the channel from one end. The peer learns of it after that end's earlier messages. */
  close(end: SimChannel, goodbye: Goodbye): void {
    if (end.closed) return
    const text = formatGoodbye(goodbye)
    const wasOpen = end.pair.open[end.side] === end
    const ended = (by: "us" | "peer"): LinkEnd => ({ scope: "channel", by, goodbye, text })
    const arrives = this.transmit(end, () => this.finishClose(end.other, ended("peer")))
    if (!arrives) this.scheduleClose(end.other, DEAD_MS_MAX)
    if (end.pair.current === getDialerEnd(end)) {
      end.pair.current = undefined
      const isAtOnce = wasOpen || (goodbye.code === "not_ready" && this.timing.redialsAtOnce)
      this.scheduleDial(end.pair, isAtOnce ? 0 : REDIAL_REJECTED_MS)
    }
    this.finishClose(end, ended("us"))
  }

  /** Schedules a delivery to the other end. Returns false if the message is lost instead. */
  private transmit(end: SimChannel, arrive: () => void, bytes = 0): boolean {
    return this.transmitPastGate(end, () => end.pair.gates[end.side].pass(arrive), bytes)
  }

  /** Hellos pass a closed gate, so that a node can restart while its messages are being held. */
  private transmitPastGate(end: SimChannel, arrive: () => void, bytes = 0): boolean {
    if (this.time.nowMs < end.pair.mutedUntilMs[end.side]) this.kill(end)
    if (end.dead) {
      this.lost++
      return false
    }
    const now = this.time.nowMs
    const departureMs = computeDepartureMs(end.pair.delays[end.side], now)
    end.lastMs = Math.max(
      end.lastMs,
      drawArrivalMs(end.path, bytes, now, departureMs, this.random, this.timing)
    )
    this.time.after(end.lastMs - now, arrive)
    return true
  }

  private arrive(end: SimChannel, bytes: Uint8Array): void {
    if (end.closed || end.peerHello === undefined) this.lost++
    else if (end.unreleased >= CREDIT_BYTES || end.waiting.length > 0) end.waiting.push(bytes)
    else this.deliver(end, bytes)
  }

  private deliver(end: SimChannel, bytes: Uint8Array): void {
    if (end.closed) return
    const [from, to] = [end.pair.ends[1 - end.side]!, end.pair.ends[end.side]]
    this.received?.(from, to, bytes)
    const message = decodeMessage(bytes, 0, bytes.length)
    if (message === undefined || !canSend(from, to, message)) return this.close(end, MALFORMED)
    end.unreleased += bytes.length
    end.port.receive(end, message)
  }

  /** Drops all later messages from this end, and breaks the connection after a random delay. */
  private kill(end: SimChannel): void {
    if (end.dead) return
    end.dead = true
    this.time.after(1 + this.random.below(DEAD_MS_MAX), () => {
      if (end.pair.current !== getDialerEnd(end)) return
      this.break(end.pair.current)
      this.scheduleDial(end.pair, 0)
    })
  }

  private scheduleDial(pair: Pair, apartMs: number): void {
    const delayMs = apartMs + 1 + this.random.below(this.timing.dialMsMax)
    this.time.after(delayMs, () => this.dial(pair))
  }

  /** Exchanges hellos, the dialer's first. Each end opens once it accepts its peer's hello. */
  private dial(pair: Pair): void {
    const [dialer, acceptor] = pair.ends
    const [dialing, accepting] = [this.ports.get(dialer), this.ports.get(acceptor)]
    if (dialing === undefined || accepting === undefined) return
    if (pair.current !== undefined || this.time.nowMs < pair.blockedUntilMs) return
    const dialerEnd = new SimChannel(this, pair, 0, dialing(acceptor))
    const acceptorEnd = new SimChannel(this, pair, 1, accepting())
    dialerEnd.other = acceptorEnd
    acceptorEnd.other = dialerEnd
    pair.current = dialerEnd
    const hello = dialerEnd.localHello
    this.transmitPastGate(dialerEnd, () => {
      if (!this.acceptHello(acceptorEnd, hello)) return
      const answer = acceptorEnd.localHello
      this.transmitPastGate(acceptorEnd, () => {
        if (this.acceptHello(dialerEnd, answer)) this.open(dialerEnd, answer)
      })
      this.open(acceptorEnd, hello)
    })
  }

  private acceptHello(end: SimChannel, peerHello: Hello): boolean {
    if (end.closed || end.pair.current !== getDialerEnd(end)) return false
    end.peerHello = peerHello
    const refusal = end.port.check(peerHello, end)
    if (refusal !== undefined) this.close(end, refusal)
    return refusal === undefined
  }

  private open(end: SimChannel, peerHello: Hello): void {
    end.pair.open[end.side] = end
    end.port.onOpen(end, peerHello)
  }

  private finishClose(end: SimChannel, reason: LinkEnd): void {
    if (end.closed) return
    end.closed = true
    const { pair, side } = end
    if (pair.open[side] === end) pair.open[side] = undefined
    end.port.onClose(end, reason)
  }

  /** Breaks a connection. Both ends detect the break within `noticeMsMax`. */
  private break(connection: SimChannel | undefined): void {
    if (connection === undefined) return
    connection.pair.current = undefined
    this.breaks++
    for (const end of [connection, connection.other]) {
      end.dead = true
      // An end that detects the break immediately loses all messages that are in flight to it.
      this.scheduleClose(end, this.random.chance(500) ? 0 : this.timing.noticeMsMax)
    }
  }

  private scheduleClose(end: SimChannel, withinMs: number): void {
    const delayMs = withinMs === 0 ? 0 : this.random.below(withinMs)
    this.time.after(delayMs, () => this.finishClose(end, CONNECTION_BROKEN))
  }
}

/** Returns the dialer's end, which identifies the connection. */
const getDialerEnd = (end: SimChannel): SimChannel => (end.side === 0 ? end : end.other)

const pairKey = (a: Endpoint, b: Endpoint): number => {
  assert(
    a !== b && a < ENDPOINTS_MAX && b < ENDPOINTS_MAX,
    "expected two distinct, valid endpoints"
  )
  return a < b ? a * ENDPOINTS_MAX + b : b * ENDPOINTS_MAX + a
}
const getSide = (pair: Pair, endpoint: Endpoint): 0 | 1 => (pair.ends[0] === endpoint ? 0 : 1)
