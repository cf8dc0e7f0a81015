/**
 * The `links` network, in which nodes and clients communicate through the production link layer.
 *
 * The underlying streams (simStream.ts) can be throttled, reset at any byte, silently lost, drained
 * by a proxy, or tampered with. Besides delivering messages, this network checks that endpoints
 * reconnect after the faults end, and that an old link closes once a newer link has replaced it.
 */
import { assert } from "../../../base/assert.ts"
import { toHex } from "../../../base/bytes.ts"
import type { Limits } from "../../../base/limits.ts"
import type { ConnectionEvents, Packet, Signer } from "../../../base/ports.ts"
import type { Prng } from "../../../base/prng.ts"
import { decodeMessage } from "../../../wire/envelope.ts"
import type { Goodbye } from "../../../wire/goodbye.ts"
import { StreamChecker } from "../../invariants/checkStreams.ts"
import type { Fail, Violation } from "../../linearizability/propertyViolation.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import { canSend, type Endpoint, formatPair, isNode, type PortFactory } from "./endpoints.ts"
import { type LinkDelay, NO_DELAY } from "./linkDelay.ts"
import type { LinkFault, LinkPlan } from "./linkFaults.ts"
import { LinkGate } from "./linkGate.ts"
import { LinkHost, type LinkWorld, type StreamEnd } from "./linkHost.ts"
import { NoisyGroup } from "./noisyNeighbor.ts"
import { SimKeys } from "./simKeys.ts"
import { makePath, type Network, type NetworkTiming } from "./simNetwork.ts"
import { type Side, SimStream } from "./simStream.ts"
import { type Traffic, TrafficCounter } from "./traffic.ts"

export interface SimLinksOptions {
  readonly time: VirtualTime
  readonly random: Prng
  readonly timing: NetworkTiming
  readonly limits: Limits
  readonly plan: LinkPlan
  /** The time at which noisyNeighbor.ts stops sending and all paused processes have resumed. */
  readonly getFaultsEndMs: () => number
  readonly fail: Fail
}

/** Two endpoints. The first maintains a link to the second while both are running. */
interface Pair {
  readonly ends: readonly [Endpoint, Endpoint]
  readonly streams: Set<StreamEnd>
  blockedUntilMs: number
  readonly mutedUntilMs: [number, number]
  readonly delays: [LinkDelay, LinkDelay]
  readonly gates: readonly [LinkGate, LinkGate]
  slow: { readonly untilMs: number; readonly bytesPerMs: number }
  tamperedUntilMs: number
  /** The time since which the two endpoints have been disconnected, in one direction or both. */
  downSinceMs: number | undefined
  readonly traffic: readonly [TrafficCounter, TrafficCounter]
}

const CHECK_MS = 200
/** The probability that a process shuts down gracefully instead of being killed. */
const GRACEFUL_STOP_PER_MILLE = 300
const STOPPING: Goodbye = { code: "not_ready", detail: "the process is shutting down" }
/** The probability that a failed dial times out instead of being refused. */
const DIAL_TIMEOUT_PER_MILLE = 300

/** The share of packets that a `tamper` fault strikes. */
const TAMPERED_PER_MILLE = 200

export class SimLinks implements Network {
  private readonly options: SimLinksOptions
  private readonly world: LinkWorld
  private readonly keys = new SimKeys()
  private readonly signers = new Map<Endpoint, Signer>()
  private readonly owners = new Map<string, Endpoint>()
  private readonly pairs = new Map<string, Pair>()
  private readonly hosts = new Map<
    Endpoint,
    { readonly host: LinkHost; readonly noise?: NoisyGroup }
  >()
  /** Endpoints that have been attached at least once. */
  private readonly known = new Set<Endpoint>()
  private streams = 0
  /** The number of times that an endpoint lost its last channel to another one. */
  breaks = 0

  constructor(options: SimLinksOptions) {
    this.options = options
    const { limits, plan, time } = options
    this.world = {
      time,
      limits,
      security: plan.security,
      getSigner: (endpoint) => this.getSigner(endpoint),
      findKeyOwner: (key) => this.owners.get(toHex(key)),
      dial: (from, to, events) => this.dial(from, to, events),
      onSent: (from, to, kind, bytes) => {
        const pair = this.pairs.get(pairKey(from, to))!
        pair.traffic[getSide(pair, from)].add(kind, bytes)
      },
      onDown: () => {
        this.breaks++
      }
    }
    time.after(CHECK_MS, () => this.check())
  }

  join(dialer: Endpoint, acceptor: Endpoint): void {
    const key = pairKey(dialer, acceptor)
    assert(!this.pairs.has(key), "the endpoints are already joined")
    const pair: Pair = {
      ends: [dialer, acceptor],
      streams: new Set(),
      blockedUntilMs: 0,
      mutedUntilMs: [0, 0],
      delays: [NO_DELAY, NO_DELAY],
      gates: [new LinkGate(this.options.time), new LinkGate(this.options.time)],
      slow: { untilMs: 0, bytesPerMs: 1 },
      tamperedUntilMs: 0,
      downSinceMs: undefined,
      traffic: [new TrafficCounter(), new TrafficCounter()]
    }
    this.pairs.set(key, pair)
    for (const end of pair.ends) this.getSigner(end)
    this.keepChannels(pair)
  }

  attach(endpoint: Endpoint, portTo: PortFactory): void {
    assert(!this.hosts.has(endpoint), "the endpoint is already attached")
    this.getSigner(endpoint)
    const { random, plan, getFaultsEndMs } = this.options
    const world = this.world
    const host = new LinkHost(world, endpoint, portTo, random.fork())
    const noise =
      plan.noise &&
      isNode(endpoint) &&
      new NoisyGroup({ host, world, random: random.fork(), getFaultsEndMs })
    this.known.add(endpoint)
    this.hosts.set(endpoint, { host, ...(noise && { noise }) })
    for (const pair of this.pairs.values()) if (pair.ends[0] === endpoint) this.keepChannels(pair)
  }

  private keepChannels({ ends: [dialer, acceptor] }: Pair): void {
    const dialing = this.hosts.get(dialer)
    dialing?.host.keepChannel(acceptor)
    dialing?.noise?.keepChannel(acceptor)
  }

  detach(endpoint: Endpoint): void {
    const detached = this.hosts.get(endpoint)
    if (detached === undefined) return
    detached.host.kill()
    detached.noise?.kill()
    this.hosts.delete(endpoint)
    // A graceful shutdown flushes the send queues and sends a goodbye.
    if (this.options.random.chance(GRACEFUL_STOP_PER_MILLE))
      return detached.host.links.close(STOPPING)
    for (const pair of this.pairs.values()) {
      const side = pair.ends.indexOf(endpoint)
      if (side < 0) continue
      for (const { stream } of [...pair.streams]) stream.abandon(side as Side)
    }
  }

  cut(a: Endpoint, b: Endpoint, apartMs: number): void {
    const pair = this.pairs.get(pairKey(a, b))
    if (pair === undefined) return
    pair.blockedUntilMs = Math.max(pair.blockedUntilMs, this.options.time.nowMs + apartMs)
    for (const { stream } of [...pair.streams]) stream.break()
  }

  mute(from: Endpoint, to: Endpoint, muteMs: number): void {
    const pair = this.pairs.get(pairKey(from, to))
    if (pair !== undefined)
      pair.mutedUntilMs[getSide(pair, from)] = this.options.time.nowMs + muteMs
  }

  delay(from: Endpoint, to: Endpoint, delay: LinkDelay): void {
    const pair = this.pairs.get(pairKey(from, to))
    if (pair !== undefined) pair.delays[getSide(pair, from)] = delay
  }

  getGate(from: Endpoint, to: Endpoint): LinkGate | undefined {
    const pair = this.pairs.get(pairKey(from, to))
    return pair?.gates[getSide(pair, from)]
  }

  heal(): void {
    for (const pair of this.pairs.values()) {
      pair.blockedUntilMs = 0
      pair.mutedUntilMs.fill(0)
      pair.slow = { untilMs: 0, bytesPerMs: 1 }
      pair.tamperedUntilMs = 0
    }
  }

  injectFault(fault: LinkFault): void {
    const { nowMs } = this.options.time
    if (fault.kind === "drain") return this.drain(fault.node, fault.endsMs)
    if (fault.kind === "suspend") {
      const untilMs = Math.min(nowMs + fault.forMs, this.options.getFaultsEndMs())
      return this.hosts.get(fault.node)?.host.suspend(untilMs)
    }
    const pair = this.pairs.get(pairKey(...fault.between))
    if (pair === undefined) return
    const untilMs = nowMs + fault.forMs
    if (fault.kind === "slow") pair.slow = { untilMs, bytesPerMs: fault.bytesPerMs }
    else pair.tamperedUntilMs = untilMs
  }

  send(from: Endpoint, to: Endpoint, bytes: Uint8Array): boolean {
    const host = this.hosts.get(from)?.host
    const channel = host?.channelTo(to)
    if (host === undefined || channel === undefined) return false
    const { bodyBytesMax } = this.options.limits
    const message = decodeMessage(bytes, 0, bytes.length, { bodyBytesMax, copy: false })
    if (message !== undefined && canSend(from, to, message)) channel.send(message)
    else host.inject(channel, bytes)
    return true
  }

  isUp(from: Endpoint, to: Endpoint): boolean {
    return this.hosts.get(from)?.host.channelTo(to) !== undefined
  }

  traffic(): ReadonlyArray<Traffic> {
    return [...this.pairs.values()].flatMap(({ ends: [a, b], traffic }) => [
      ...traffic[0].rows(a, b),
      ...traffic[1].rows(b, a)
    ])
  }

  /**
   * Describes a pair of running endpoints that have no link, if there is one. A short disconnection
   * is only described. If the pair has been disconnected for longer than detecting a failure and
   * redialing can take, counted from the end of the faults, this method also fails the run.
   *
   * @param isChecked returns true for the endpoints that must be connected
   */
  findDisconnected(
    faultsUntilMs: number,
    isChecked: (endpoint: Endpoint) => boolean
  ): Violation | undefined {
    const { nowMs } = this.options.time
    for (const { ends, downSinceMs } of this.pairs.values()) {
      if (downSinceMs === undefined || !ends.every(isChecked)) continue
      const downMs = nowMs - Math.max(faultsUntilMs, downSinceMs)
      const detail = `${formatPair(ends)} have been disconnected for ${downMs} ms`
      if (downMs > this.boundMs) this.options.fail({ property: "links", detail })
      return { property: "internal", detail }
    }
    return undefined
  }

  private get boundMs(): number {
    const { helloTimeoutMs, silenceMsMax, redialRejectedMsMax } = this.options.limits
    return 2 * (helloTimeoutMs + redialRejectedMsMax) + silenceMsMax
  }

  private check(): void {
    const { time } = this.options
    for (const pair of this.pairs.values()) {
      const [a, b] = pair.ends
      const both = this.hosts.has(a) && this.hosts.has(b)
      if (!both || (this.isUp(a, b) && this.isUp(b, a))) pair.downSinceMs = undefined
      else pair.downSinceMs ??= time.nowMs
      const lateUntilMs = Math.max(...pair.gates.map((gate) => gate.lateUntilMs))
      for (const { checker } of pair.streams) checker.checkIdle(lateUntilMs)
      this.checkOldLinks(pair)
    }
    time.after(CHECK_MS, () => this.check())
  }

  /**
   * Checks that a link closes soon after a newer link has replaced it. The run fails if a pair has
   * three or more open links that are all older than `boundMs`.
   */
  private checkOldLinks({ ends, streams }: Pair): void {
    const cutoffMs = this.options.time.nowMs - this.boundMs
    const live = [...streams].filter(({ stream }) => stream.createdMs < cutoffMs && stream.isLive)
    if (live.length < 3) return
    const detail = `${live.length} superseded links between ${formatPair(ends)} are still open`
    this.options.fail({ property: "links", detail })
  }

  private getSigner(endpoint: Endpoint): Signer {
    let signer = this.signers.get(endpoint)
    if (signer === undefined) {
      signer = this.keys.signer(`host ${endpoint}`)
      this.signers.set(endpoint, signer)
      this.owners.set(toHex(signer.publicKey), endpoint)
    }
    return signer
  }

  private dial(from: Endpoint, to: Endpoint, events: ConnectionEvents): StreamEnd {
    const { time, random, timing } = this.options
    const pair = this.pairs.get(pairKey(from, to))!
    const end = this.makeStream(pair)
    const { stream, checker } = end
    stream.ends[0].events = events
    pair.streams.add(end)
    const delayMs = 1 + random.below(timing.dialMsMax)
    if (time.nowMs < pair.blockedUntilMs || !this.hosts.has(to)) {
      // A dial to an endpoint that never ran is always refused.
      if (!this.known.has(to) || !random.chance(DIAL_TIMEOUT_PER_MILLE)) stream.refuse(delayMs)
      return end
    }
    time.after(delayMs, () => {
      if (stream.ends[0].isClosed) return
      const acceptor = this.hosts.get(to)
      if (acceptor === undefined) return stream.refuse(0)
      stream.connect(acceptor.host.accept({ stream, checker, side: 1 }, stream.ends[1]))
    })
    return end
  }

  private makeStream(pair: Pair): StreamEnd {
    const { time, random, timing, limits, plan, fail } = this.options
    const [a, b] = pair.ends
    const name = `${++this.streams} between ${a} and ${b}`
    const checker = new StreamChecker({ limits, name, nowMs: () => time.nowMs, fail })
    const stream: SimStream = new SimStream({
      time,
      random,
      timing,
      paths: [makePath(timing, a, b), makePath(timing, b, a)],
      remotes: [`${b}`, `${a}`],
      bytesPerMs: () => (time.nowMs < pair.slow.untilMs ? pair.slow.bytesPerMs : plan.bytesPerMs),
      mutedUntilMs: (side) => pair.mutedUntilMs[side],
      delay: (side) => pair.delays[side],
      gates: pair.gates,
      pausedUntilMs: (side) => this.hosts.get(pair.ends[side])?.host.pausedUntilMs ?? 0,
      onSent: (side, packet) => checker.onPacketSent(side, packet),
      intercept: (side, packet) => this.interceptPacket(pair, end, side, packet),
      onEnded: () => void pair.streams.delete(end)
    })
    checker.stream = stream
    // We model TLS by its guarantees: each end knows the other's key, and tampering ends a stream.
    if (plan.security === "encrypted") {
      stream.ends[0].peerKey = this.getSigner(b).publicKey
      stream.ends[1].peerKey = this.getSigner(a).publicKey
    }
    const end: StreamEnd = { stream, side: 0, checker }
    return end
  }

  private interceptPacket(
    pair: Pair,
    { stream, checker }: StreamEnd,
    to: Side,
    packet: Packet
  ): ReadonlyArray<Packet> {
    checker.onPacketArrived(to, packet)
    const { time, random, plan } = this.options
    if (time.nowMs >= pair.tamperedUntilMs || !random.chance(TAMPERED_PER_MILLE)) return [packet]
    if (plan.security === "encrypted") {
      stream.abort(to)
      return []
    }
    // A plaintext link can detect no other change.
    stream.tampered = true
    return random.chance(500) ? [] : [packet, packet]
  }

  private drain(node: Endpoint, endsMs: number): void {
    const { time, random } = this.options
    for (const pair of this.pairs.values()) {
      if (pair.ends[1] !== node) continue
      for (const { stream } of pair.streams) {
        time.after(random.below(50), () => stream.drain(0))
        time.after(50 + endsMs, () => stream.finish())
      }
    }
  }
}

const pairKey = (a: Endpoint, b: Endpoint): string => (a < b ? `${a} ${b}` : `${b} ${a}`)
const getSide = (pair: Pair, endpoint: Endpoint): Side => (pair.ends[0] === endpoint ? 0 : 1)
