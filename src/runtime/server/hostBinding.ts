/** Connects a node of a group to its host: clock, timers, links, fetches and reports. */
import * as Effect from "effect/Effect"
import type { NodeId } from "../../base/NodeId.ts"
import type { Channel } from "../../link/link.ts"
import type { LastingChannelPort } from "../../link/linkPool.ts"
import { type Dialled, dials } from "../../replica/dialOrder.ts"
import {
  GroupNode,
  type GroupNodeOptions,
  type GroupNodePorts,
  STOPPING
} from "../../replica/endpoint.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { Group } from "../group/Group.ts"
import { checkAdmitted, checkIdentity, dialsMember } from "../group/hostIdentity.ts"
import { Incidents } from "../telemetry/incidents.ts"
import { callText } from "../telemetry/rateLimitedLog.ts"
import { makeClock, randomBytes } from "../transport/clocks.ts"
import type { Carrier } from "../transport/Transport.ts"
import type { Host } from "./host.ts"
import { MemberFetches } from "./memberFetches.ts"
import { MemberTransport } from "./memberTransport.ts"

export interface HostedNodeOptions
  extends Omit<GroupNodeOptions<Channel>, "group" | "system" | "epoch" | "isEffect" | "ports"> {
  readonly host: Host
  readonly group: Group["Service"]
  readonly carrier: Carrier["Service"]
  /** Receives the log lines of incidents, in addition to the host's logger. */
  readonly warn?: ((line: string) => void) | undefined
  /** The host implements the others. */
  readonly ports: Pick<GroupNodePorts, "run" | "interrupt" | "halt" | "epoch" | "epochEnded">
}

/** The longest delay that `setTimeout` takes. A node that wakes too early sets another timer. */
const DELAY_MS_MAX = 2 ** 31 - 1

export class HostedNode {
  readonly node: GroupNode<Channel>
  readonly fetches: MemberFetches
  readonly transport: MemberTransport
  readonly incidents: Incidents
  readonly group: Group["Service"]
  private readonly options: HostedNodeOptions
  private readonly clock = makeClock()
  private ignored = 0
  /** Withdraws the node's channels from the host's links. */
  private readonly leaves: Array<() => void> = []
  /** Members that dial this node, and their addresses. */
  private readonly callers = new Map<NodeId, string>()
  /** Each ends the questions to one of them that has not dialled. */
  private readonly asked = new Map<NodeId, () => void>()
  private alarm: ReturnType<typeof setTimeout> | undefined

  /** @throws ProtocolInvalid */
  constructor(options: HostedNodeOptions) {
    this.options = options
    const { group, self, host, warn } = options
    this.group = group
    this.incidents = new Incidents({
      members: group.system.members,
      nowMs: this.clock.nowMs,
      print: (line, about) => {
        host.warn(line, { ...about, group: group.name, node: self })
        warn?.(line)
      }
    })
    this.transport = new MemberTransport(options)
    this.fetches = new MemberFetches(options, () => this.node)
    this.node = new GroupNode<Channel>({
      ...options,
      system: group.system,
      epoch: group.epoch,
      isEffect: Effect.isEffect,
      checkLink: (theirs, { session, unary }) =>
        this.transport.check(theirs, unary) ?? checkIdentity(group, theirs, session),
      ports: this.ports()
    })
  }

  /** Joins the host, and opens channels to the members that the node dials. Call after `boot`. */
  start(): void {
    const { group, options } = this
    const { host, self } = options
    host.join(this)
    this.leaves.push(host.links.offer(group, this.port(), (key) => checkAdmitted(group, key)))
    for (const [node, address] of group.addresses) {
      if (node === self) continue
      if (dials(group.keys, self, node)) this.leaves.push(this.dial(node, address))
      // Only such groups have a next epoch.
      else if (group.durable && group.transport !== "unary") this.callers.set(node, address)
    }
    host.wake(this)
  }

  /** Keeps a channel to the member until the result is called. */
  private dial(node: NodeId, address: string): () => void {
    const { group, options } = this
    const { links, identity } = options.host
    const handshake = () => dialsMember(group, node, identity)
    const target = { ...this.transport.to(node, address), handshake }
    const keep = links.keepChannel(target, this.port({ node, address }))
    return () => keep.close(STOPPING)
  }

  /**
   * Asks members that should dial this node, and have not done so, whether the epoch has ended
   * there. Such a member dials nobody of this epoch, so this node would never hear of the end.
   */
  private askCallers(): void {
    for (const [node, address] of this.callers) {
      const isLinked = this.node.channelTo(node) !== undefined
      if (!isLinked && !this.asked.has(node)) this.asked.set(node, this.dial(node, address))
      if (!isLinked) continue
      this.asked.get(node)?.()
      this.asked.delete(node)
    }
  }

  /** Closes the node's channels and leaves the host. The node sends nothing from now on. */
  stop(why?: Goodbye): void {
    clearTimeout(this.alarm)
    this.node.core.stop()
    this.fetches.stop()
    for (const leave of [...this.leaves.splice(0), ...this.asked.values()]) leave()
    this.asked.clear()
    this.node.stop(why)
    this.options.host.leave(this)
  }

  drain(): void {
    this.node.drain()
  }
  tick(): void {
    this.askCallers()
    this.node.core.tick()
  }

  /** Only calls show that a unary link is broken, and ticks make them. */
  get rests(): boolean {
    return this.node.core.rests && this.group.transport !== "unary"
  }

  /** Counters for the operator. Those of links include all groups of the host. */
  get counters() {
    return { ...this.options.host.counters, ignored: this.ignored }
  }

  private port(dialled?: Dialled): LastingChannelPort {
    return { ...this.node.port(dialled), failed: () => {} }
  }

  private ports(): GroupNodePorts {
    const { group, self, host, ports } = this.options
    return {
      ...ports,
      clock: this.clock,
      randomBytes,
      ask: this.fetches.ask,
      report: (what, detail, about = {}) => {
        const event = what === "equivocation" ? what : about.event
        if (event !== undefined)
          this.incidents.report(event, detail, { peer: about.peer, call: callText(about) })
        else if (what === "ignored") this.ignored++
        else host.reporter.report(what, detail, { ...about, group: group.name, node: self })
      },
      wake: () => host.wake(this),
      wakeAt: (atMs) => this.wakeAt(atMs),
      ended: (remote, end, wasOpen) => host.linkEnded(remote, end, wasOpen)
    }
  }

  private wakeAt(atMs: number): void {
    clearTimeout(this.alarm)
    // Node.js warns of a negative delay, which a time that has passed would be.
    const delayMs = Math.max(0, Math.min(atMs - this.clock.nowMs(), DELAY_MS_MAX))
    this.alarm = setTimeout(() => this.node.core.timeUp(), delayMs)
  }
}
