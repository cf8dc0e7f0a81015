/**
 * Attaches a node to the `Host` that owns the process's links.
 *
 * The `ReplicaNode` is pure, and reaches the outside world only through ports. The
 * binding implements those ports with the real clock, timers, state transfer and logging. It also
 * keeps a channel open to every other member. Of each pair of members, one dials and the other
 * accepts; see `shouldDial`.
 */

import * as Effect from "effect/Effect"
import type { NodeId } from "../../base/NodeId.ts"
import type { Group } from "../../group/Group.ts"
import { checkAdmitted, checkIdentity, makeDialHandshake } from "../../group/hostIdentity.ts"
import type { Channel } from "../../link/channel.ts"
import type { PersistentChannelPort } from "../../link/linkPool.ts"
import { type DialTarget, shouldDial } from "../../server/dialOrder.ts"
import { STOPPING } from "../../server/endpoint.ts"
import { formatCall } from "../../server/engine/types/output.ts"
import { makeNode, type NodeOptions, type NodePorts, type ReplicaNode } from "../../server/node.ts"
import type { Hello } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import { DELAY_MS_MAX } from "../duration.ts"
import { IncidentReporter } from "../telemetry/incidents.ts"
import { makeClock, randomBytes } from "../transport/clocks.ts"
import type { Transport } from "../transport/Transport.ts"
import type { Host } from "./host.ts"
import { PeerDialer } from "./peerDialer.ts"
import { PeerFetcher } from "./peerFetcher.ts"

export interface HostBindingOptions
  extends Omit<NodeOptions<Channel>, "group" | "system" | "epoch" | "isEffect" | "ports"> {
  readonly host: Host
  readonly group: Group["Service"]
  readonly transport: Transport["Service"]
  /** The ports that the caller implements. The binding supplies the remaining ports. */
  readonly ports: Pick<NodePorts, "run" | "interrupt" | "halt" | "epoch" | "onEpochEnded">
}

export class HostBinding {
  readonly node: ReplicaNode<Channel>
  readonly fetches: PeerFetcher
  readonly dialer: PeerDialer
  readonly incidents: IncidentReporter
  readonly group: Group["Service"]
  private readonly options: HostBindingOptions
  private readonly clock = makeClock()
  private ignored = 0
  /** The functions that withdraw the node's channels from the host's links. */
  private readonly cleanups: Array<() => void> = []
  /** The addresses of the members that are responsible for dialing this node. */
  private readonly inboundPeers = new Map<NodeId, string>()
  /** The function that cancels each active probe. See {@link probeInboundPeers}. */
  private readonly probes = new Map<NodeId, () => void>()
  private wakeTimer: ReturnType<typeof setTimeout> | undefined

  /** @throws ProtocolDefinitionError if a protocol is invalid */
  constructor(options: HostBindingOptions) {
    this.options = options
    const { group, self, host } = options
    this.group = group
    this.incidents = new IncidentReporter({
      members: group.system.members,
      nowMs: this.clock.nowMs,
      print: (line, about) => host.warn(line, { ...about, group: group.name, node: self })
    })
    this.dialer = new PeerDialer(options)
    this.fetches = new PeerFetcher(options.limits, () => this.node)
    this.node = makeNode<Channel>({
      ...options,
      system: group.system,
      epoch: group.epoch,
      isEffect: Effect.isEffect,
      checkLink: (peerHello, { session, unary }) =>
        this.dialer.check(peerHello, unary) ?? checkIdentity(group, peerHello, session),
      ports: this.ports()
    })
  }

  /** Joins the host and dials the members that this node must dial. Boot the node first. */
  start(): void {
    const { group, options } = this
    const { host, self } = options
    host.join(this)
    const getPort = (hello: Hello) => (hello.transfer ? this.fetches.uploadPort : this.port())
    this.cleanups.push(host.links.offer(group, getPort, (key) => checkAdmitted(group, key)))
    for (const [node, address] of group.addresses) {
      if (node === self) continue
      if (shouldDial(group.keys, self, node)) this.cleanups.push(this.dial(node, address))
      // Probes detect a missed membership change. The membership can change only if the group is
      // durable and does not use the unary transport, so other groups need no probes.
      else if (group.durable && group.transport !== "unary") this.inboundPeers.set(node, address)
    }
    host.wake(this)
  }

  /** Keeps a channel to the member open until the returned function is called. */
  private dial(node: NodeId, address: string): () => void {
    const { group, options } = this
    const { links, identity } = options.host
    const handshake = () => makeDialHandshake(group, node, identity)
    const target = { ...this.dialer.getTarget(node, address), handshake }
    const channel = links.openPersistentChannel(target, this.port({ node, address }))
    return () => channel.close(STOPPING)
  }

  /**
   * Dials each disconnected member that would normally dial this node.
   *
   * The member may have moved to a new epoch while this node was down. It then no longer dials
   * anyone in the old epoch, so this node would wait indefinitely. The member answers a probe with
   * `epoch_gone`, from which this node learns of the change.
   */
  private probeInboundPeers(): void {
    for (const [node, address] of this.inboundPeers) {
      const isLinked = this.node.endpoint.channelTo(node) !== undefined
      if (!isLinked && !this.probes.has(node)) this.probes.set(node, this.dial(node, address))
      if (!isLinked) continue
      this.probes.get(node)?.()
      this.probes.delete(node)
    }
  }

  /** Closes the node's channels and leaves the host. The node sends nothing from now on. */
  stop(goodbye?: Goodbye): void {
    clearTimeout(this.wakeTimer)
    this.node.core.stop()
    this.fetches.stop()
    for (const cleanup of [...this.cleanups.splice(0), ...this.probes.values()]) cleanup()
    this.probes.clear()
    this.node.endpoint.stop(goodbye)
    this.options.host.leave(this)
  }

  drain(): void {
    this.node.endpoint.drain()
  }
  tick(): void {
    this.probeInboundPeers()
    this.fetches.tick()
    this.node.core.tick()
  }

  /**
   * Whether the host may tick less often. With the unary transport it may not, because there is no
   * open connection to break, and the node detects a failed peer only by calling it on ticks.
   */
  get isIdle(): boolean {
    return this.node.core.isIdle && this.fetches.isIdle && this.group.transport !== "unary"
  }

  /** The counters for metrics. The link counters cover all groups on the host. */
  get counters() {
    return { ...this.options.host.counters, ignored: this.ignored }
  }

  private port(dialTarget?: DialTarget): PersistentChannelPort {
    return { ...this.node.endpoint.makePort(dialTarget), onDialFailed: () => {} }
  }

  private ports(): NodePorts {
    const { group, self, host, ports } = this.options
    return {
      ...ports,
      clock: this.clock,
      randomBytes,
      requestRange: this.fetches.request,
      report: (type, detail, subject = {}, thrown) => {
        const event = type === "equivocation" ? type : subject.event
        if (event !== undefined)
          this.incidents.report(event, detail, { peer: subject.peer, call: formatCall(subject) })
        else if (type === "ignored") this.ignored++
        else
          host.reporter.report(type, detail, { ...subject, group: group.name, node: self, thrown })
      },
      wake: () => host.wake(this),
      wakeAt: (atMs) => this.wakeAt(atMs),
      onChannelClosed: (remote, end, wasOpen) => host.onLinkEnd(remote, end, wasOpen)
    }
  }

  private wakeAt(atMs: number): void {
    clearTimeout(this.wakeTimer)
    // Clamp a time in the past, because Node.js warns about negative delays.
    // A node that wakes early sets another timer.
    const delayMs = Math.max(0, Math.min(atMs - this.clock.nowMs(), DELAY_MS_MAX))
    this.wakeTimer = setTimeout(() => this.node.core.handleTimer(), delayMs)
  }
}
