/**
 * One member of a group: its node core, and its channels to the other members and to clients.
 * Decides who may open a channel, and how much each may send. A host and the simulator drive it.
 */
import { assert } from "../base/assert.ts"
import { bytesEqual, hexOf, NO_BYTES } from "../base/bytes.ts"
import { mark } from "../base/coverageMark.ts"
import type { NodeId } from "../base/NodeId.ts"
import { NodeSet } from "../base/nodeSet.ts"
import { lastOf } from "../base/runToEnd.ts"
import { sha256 } from "../base/sha256.ts"
import { checkHeard, checkHello, checkStore, wrongNode } from "../link/checkHello.ts"
import { type Channel, type ChannelPort, isBad, type LinkEnd } from "../link/link.ts"
import type { LinkSession } from "../link/security/handshake.ts"
import { GroupTime } from "../quorum/groupTime.ts"
import type { Engine } from "../server/engine.ts"
import { protocolsDigest } from "../server/protocolsDigest.ts"
import { broughtClients } from "../server/sessions.ts"
import type { Route } from "../server/types/input.ts"
import { inheritsState } from "../server/types/protocol.ts"
import {
  FETCH_TOKEN_BYTES,
  type Hello,
  INCARNATION_BYTES,
  LINK_VERSION,
  STORE_ID_BYTES
} from "../wire/channelHello.ts"
import type { Goodbye } from "../wire/goodbye.ts"
import type {
  Cancel,
  ClientMessage,
  Message,
  OneWay,
  PeerMessage,
  Reply,
  Request
} from "../wire/messages/message.ts"
import type { Scope } from "../wire/signedBytes.ts"
import { type Dialled, dials } from "./dialOrder.ts"
import type { Penalty } from "./penalties.ts"
import type { NodePorts } from "./ports.ts"
import { NodeCore, type NodeCoreOptions } from "./replicaCore.ts"
import { OpenedSessions } from "./signing/verifiedCache.ts"
import { StartGate } from "./startupBarrier.ts"
import type { StoreInvalid } from "./wal/wal.ts"

export const STOPPING: Goodbye = { code: "not_ready", detail: "the node stops" }

const STARTING: Goodbye = {
  code: "not_ready",
  detail: "the node starts, and waits for other members"
}

/** The part of a {@link Channel} that a node uses. */
export type NodeChannel = Pick<
  Channel,
  "id" | "client" | "ours" | "theirs" | "remote" | "session" | "send" | "release" | "close"
>

export interface GroupNodePorts
  extends Omit<NodePorts, "sendToPeer" | "sendToClient" | "penalise"> {
  readonly randomBytes: (length: number) => Uint8Array
  /** A channel was closed or refused. */
  readonly ended?: (remote: string, end: LinkEnd, wasOpen: boolean) => void
  /** The epoch has ended at the member, which says so in its goodbye. */
  readonly epochEnded?: (member: NodeId, goodbye: Goodbye) => void
}

export interface GroupNodeOptions<C extends NodeChannel> extends Omit<NodeCoreOptions, "ports"> {
  readonly group: {
    readonly name: string
    readonly digest: Uint8Array
    readonly durable: boolean
    /** Public keys of the members; empty if they have none. */
    readonly keys: ReadonlyMap<NodeId, Uint8Array>
  }
  /** Returns a goodbye unless the link proves what the hello says. Absent: links prove nothing. */
  readonly checkLink?: (theirs: Hello, channel: C) => Goodbye | undefined
  readonly ports: GroupNodePorts
  /** For the simulator: wraps the ports of the node core. */
  readonly makeCore?: ((options: NodeCoreOptions) => NodeCore) | undefined
}

/** Receives the replies of one client. */
export interface RouteEnd {
  readonly send: (reply: Reply) => void
  readonly close?: (goodbye: Goodbye) => void
}

const COIN_SECRET_BYTES = 16

/**
 * Within this time after the links are up, a node that was away hears how far the others are. If it
 * were ready before, it could be the second one that is missing when the next one stops.
 */
const TELL_MS = 1_500

const STOLEN = { code: "conflict", detail: "the session belongs to another client" } as const

/** The route of messages that get no reply. */
const NO_ROUTE: Route = 0

export class GroupNode<C extends NodeChannel = NodeChannel> {
  readonly core: NodeCore
  private readonly options: GroupNodeOptions<C>
  private readonly protocols: Uint8Array
  /** The id of the log, or a random one without a log. */
  private readonly storeId: Uint8Array
  private readonly incarnation: Uint8Array
  /** All open channels. */
  private readonly channels = new Set<C>()
  private readonly peers = new Map<NodeId, C>()
  /** Since then it has links to a quorum. A group of one needs none. */
  private reachedMs = Number.NEGATIVE_INFINITY
  /** Channels that brought messages since this node last caught up. */
  private readonly fed = new Set<C>()
  /** The store that each member showed first, in a durable group. */
  private readonly stores = new Map<NodeId, string>()
  /** Members that get no credit until the given time. */
  private readonly slowed = new Map<NodeId, number>()
  /** The time of the group, as far as this node knows. */
  private readonly time: GroupTime
  private readonly startGate: StartGate
  /** Why the node must not go on with its log, and what to do. */
  private older: ReturnType<typeof checkHeard>
  private readonly routes = new Map<Route, RouteEnd>()
  private routeCount = 0
  /** Digests of answers: a client may ask for the same one often. */
  private readonly digests = new WeakMap<Uint8Array, Uint8Array>()
  private stopping = false
  private readonly scope: Scope
  private readonly sessions: OpenedSessions

  /** @throws ProtocolInvalid */
  constructor(options: GroupNodeOptions<C>) {
    this.options = options
    const { ports, protocols, makeCore = (core) => new NodeCore(core) } = options
    this.protocols = protocolsDigest(protocols)
    this.scope = { digest: options.group.digest, epoch: 0 }
    this.sessions = new OpenedSessions(this.scope)
    this.storeId = options.log?.storeId ?? ports.randomBytes(STORE_ID_BYTES)
    this.incarnation = ports.randomBytes(INCARNATION_BYTES)
    const { system, self, limits, epoch = 1 } = options
    const { clock } = ports
    this.time = new GroupTime(system, clock)
    const { durable } = options.group
    this.startGate = new StartGate(system, system.rank(self), limits, clock, durable)
    this.startGate.inherits = epoch > 1 && inheritsState(protocols)
    this.core = makeCore({
      ...options,
      secret: () => ports.randomBytes(COIN_SECRET_BYTES),
      ports: {
        ...ports,
        sendToPeer: (peer, message) => this.peers.get(peer)?.send(message),
        sendToClient: (route, reply) => this.routes.get(route)?.send(this.digested(reply)),
        penalise: (penalty) => this.penalise(penalty)
      }
    })
  }

  /** Replays the log. Call it once, before anything else. */
  boot(): StoreInvalid | undefined {
    return lastOf(this.booting())
  }
  /** The same in steps: see {@link NodeCore.booting}. */
  *booting(): Generator<number, StoreInvalid | undefined> {
    const { group, ports, self, system } = this.options
    const invalid = yield* this.core.booting(false)
    if (invalid !== undefined) return invalid
    const { evictedMs, stores } = this.core.engine
    // Somebody may have set the clock back.
    this.time.tell(system.rank(self), Math.max(ports.clock.nowMs(), evictedMs))
    if (group.durable) for (const [node, storeId] of stores) this.stores.set(node, storeId)
    this.tryBegin()
    return undefined
  }

  /** The node waits for {@link inherit}. */
  get waits(): boolean {
    return this.startGate.inherits
  }
  /** @param before the engine of the epoch before; `undefined`: this one begins without a state */
  inherit(before: Pick<Engine, "ended"> | undefined): void {
    const ended = before?.ended
    assert(ended?.length !== 0, "an epoch that is over leaves a state")
    if (ended !== undefined) this.core.engine.inherit(ended)
    this.core.fetches.release()
    this.startGate.inherits = false
    this.tryBegin()
  }

  /** A new member fetches the states that others offer before the epoch begins. */
  fetchAhead(): void {
    this.core.fetches.fetchAhead([...this.peers.keys()].sort((a, b) => a - b))
  }

  private tryBegin(): void {
    if (this.core.begun || !this.startGate.isOpen) return
    const { self, system } = this.options
    this.time.hold()
    this.core.begin(this.time.nowMs(), this.time.atStart(system.rank(self)))
  }

  /** Why the node takes no clients yet. */
  get starting(): Goodbye | undefined {
    if (this.core.begun) return undefined
    const status = this.core.engine.epoch?.status
    if (status?.state !== "over" || !this.startGate.isLate) return STARTING
    // The other members may have left the group for good, and then this epoch never begins again.
    const detail = "the epoch is over, and too few of its members are left"
    return { code: "epoch_gone", detail, nextEpoch: status.next }
  }

  /** The node takes part, reaches a quorum, and knows of nothing that it lacks. */
  get takesPart(): boolean {
    const { begun, stopped, engine } = this.core
    return begun && !stopped && !this.stopping && !engine.isLagging && this.reachesQuorum
  }

  /**
   * The others can also have told it what it lacks. Somebody who updates a group stops the next
   * node as soon as this one is ready.
   */
  get isReady(): boolean {
    return this.takesPart && this.options.ports.clock.nowMs() >= this.reachedMs + TELL_MS
  }

  private get reachesQuorum(): boolean {
    const { self, system } = this.options
    const reached = [self, ...this.peers.keys()].map((node) => system.rank(node))
    return system.quorum.has(NodeSet.of(system.size, reached))
  }

  /** Runs a turn, then gives credit to the channels whose messages it handled. */
  drain(): void {
    if (this.older !== undefined) this.core.halt(this.older.what, this.older.remedy, true)
    this.tryBegin()
    this.core.drain()
    if (!this.core.caughtUp) return
    for (const channel of this.fed) {
      if (this.isSlowed(channel)) continue
      this.fed.delete(channel)
      channel.release()
    }
  }

  /** Accepts no new channels. */
  refuse(): void {
    this.stopping = true
  }

  /** Closes all channels, and lets nothing leave any more. */
  stop(why: Goodbye = STOPPING): void {
    this.refuse()
    this.core.stop()
    for (const channel of [...this.channels]) channel.close(why)
    this.routes.clear()
  }

  /** Opens a route for a caller that has no channel, such as one unary call. */
  openRoute(end: RouteEnd): Route {
    const route = ++this.routeCount
    this.routes.set(route, end)
    return route
  }
  fromRoute(route: Route, message: ClientMessage, client = ""): void {
    this.core.fromClient(route, message, client)
  }
  closeRoute(route: Route): void {
    this.routes.delete(route)
    this.core.penalties.forgetClient(route)
  }
  oneWay(message: OneWay, client = ""): void {
    this.core.fromClient(NO_ROUTE, message, client)
  }

  /** Members whose data folders this node knows. */
  get seen(): ReadonlyArray<NodeId> {
    return [...this.stores.keys()]
  }
  /** The open channel to a member. */
  channelTo(member: NodeId): C | undefined {
    return this.peers.get(member)
  }
  /** Number of connected clients. */
  get clientCount(): number {
    return [...this.channels].filter(({ client }) => client !== "").length
  }

  /** @param to the member that gets it; 0: a client */
  hello(to: NodeId | 0 = 0): Hello {
    const { group, self } = this.options
    return {
      version: LINK_VERSION,
      group: group.name,
      groupDigest: group.digest,
      node: self,
      clientKey: NO_BYTES,
      storeId: this.storeId,
      incarnation: this.incarnation,
      expiryWatermarkMs: this.core.expiryWatermarkMs,
      protocols: this.protocols,
      heard: group.durable ? this.core.engine.heard(to).from : 0,
      clockMs: this.time.nowMs(),
      applied: this.applied
    }
  }

  /** The last index that an application has run here. */
  get applied(): number {
    return Math.max(0, ...Object.values(this.core.engine.applied))
  }

  /** Returns the port for channels to the member `dialled`, or for channels that others open. */
  port(dialled?: Dialled): ChannelPort<C> {
    const { ports, checkLink } = this.options
    return {
      hello: (theirs) => ({
        ...this.hello(dialled?.node ?? theirs?.node),
        fetchToken: ports.randomBytes(FETCH_TOKEN_BYTES)
      }),
      check: (theirs, channel) =>
        checkHello(channel.ours, theirs) ??
        checkLink?.(theirs, channel) ??
        this.check(theirs, dialled),
      opened: (channel, theirs) => this.opened(channel, theirs),
      receive: (channel, message) => this.receive(channel, message),
      closed: (channel, end) => {
        this.closed(channel, end)
        const member = dialled?.node ?? channel.theirs?.node
        const { goodbye } = end
        if (end.by === "peer" && goodbye?.code === "epoch_gone" && member)
          this.endedAt(member, goodbye)
      }
    }
  }

  /** The epoch has ended at the member, which needs no message of this node any more. */
  endedAt(member: NodeId, goodbye: Goodbye): void {
    const { ports, system } = this.options
    this.startGate.confirm(system.rank(member))
    ports.epochEnded?.(member, goodbye)
  }

  private check(theirs: Hello, dialled: Dialled | undefined): Goodbye | undefined {
    const { group, self, limits, system } = this.options
    const { node } = theirs
    if (this.stopping) return STOPPING
    const out = this.core.penalties.refuses(node, this.options.ports.clock.nowMs())
    if (out !== undefined) return { code: "overloaded", detail: out }
    if (dialled !== undefined) {
      const wrong = wrongNode(dialled.node, dialled.address, theirs)
      return wrong ?? this.checkStores(theirs)
    }
    if (node === 0) {
      if (this.starting !== undefined) return this.starting
      if (this.clientCount < limits.clientLinksMax) return undefined
      return { code: "overloaded", detail: `${limits.clientLinksMax} clients are connected` }
    }
    if (system.rank(node) < 0) {
      return { code: "wrong_group", detail: `node ${node} is no member of group "${group.name}"` }
    }
    if (dials(group.keys, node, self)) return this.checkStores(theirs)
    // The member asks whether the epoch has ended here: see src/runtime/server/hostBinding.ts.
    return { code: "not_ready", detail: `node ${self} dials node ${node}, and not the other way` }
  }

  /** Checks the store of a member, and this node's own by what the member has received. */
  private checkStores(theirs: Hello): Goodbye | undefined {
    const { group, self, system, ports } = this.options
    const { node } = theirs
    if (!group.durable) return undefined
    const changed = checkStore(this.stores.get(node), theirs)
    if (changed !== undefined) return changed
    const older = checkHeard(self, theirs, this.core.engine.heard(node).by)
    if (older === undefined) return undefined
    if (this.startGate.deny(system.rank(node))) {
      this.older = older
      ports.wake()
    }
    return { code: "wrong_store", detail: `${older.what}; ${older.remedy}` }
  }

  private opened(channel: C, theirs: Hello): void {
    this.channels.add(channel)
    if (theirs.node === 0) {
      channel.id = this.openRoute(channel)
      const key = hexOf(theirs.clientKey)
      channel.client = this.hasProven(channel, theirs.clientKey) ? key : broughtClients(key)
      return
    }
    const storeId = hexOf(theirs.storeId)
    if (this.options.group.durable && !this.stores.has(theirs.node)) {
      this.stores.set(theirs.node, storeId)
    }
    const old = this.peers.get(theirs.node)
    channel.id = theirs.node
    const reached = this.reachesQuorum
    this.peers.set(theirs.node, channel)
    if (!reached && this.reachesQuorum) this.reachedMs = this.options.ports.clock.nowMs()
    if (old !== undefined) {
      mark("node: channel replaced")
      old.close({ code: "replaced", detail: "a newer link has taken its place" })
    }
    const { system, self } = this.options
    const rank = system.rank(theirs.node)
    // A node without a log may begin without a quorum. Its watermark then comes from its own clock,
    // which may be slow, so it must rise with the group's time or old sessions would open again.
    const beganEarly = this.core.begun && this.time.missing() > 0
    this.time.tell(rank, theirs.clockMs)
    const startMs = beganEarly ? this.time.atStart(system.rank(self)) : undefined
    this.core.peerUp(theirs.node, storeId, this.time.nowMs(), startMs)
    this.startGate.confirm(rank)
    this.tryBegin()
  }

  /** The channel has checked that the peer may send messages of this kind. */
  private receive(channel: C, message: Message): void {
    const { id, client } = channel
    this.fed.add(channel)
    if (client === "") return this.core.receive(id, message as PeerMessage)
    const asked = message as ClientMessage
    if (asked.kind === "oneWay" || this.isOwn(channel, asked))
      return this.core.fromClient(id, asked, client)
    mark("node: a session of another client")
    if (asked.kind === "cancel") return
    const { session, index } = asked
    channel.send({ kind: "reply", session, index, body: NO_BYTES, ...STOLEN })
  }

  private proves(link: LinkSession | undefined): boolean {
    return link?.proven !== undefined && this.options.checkLink !== undefined
  }

  /** Links without proof believe everybody. A member may bring calls of clients without a key. */
  private hasProven({ session }: C, clientKey: Uint8Array): boolean {
    if (!this.proves(session)) return true
    return bytesEqual(session!.proven!.peerKey, clientKey)
  }

  /**
   * A session belongs to the key that opened it. Without this check somebody who has learned its
   * name could call in it first, and a restarted node would believe him.
   */
  private isOwn({ session: link, theirs }: C, message: Request | Cancel): boolean {
    if (!this.proves(link)) return true
    const nonce = (message.kind === "request" && message.proof?.nonce) || message.nonce
    return this.sessions.opens(this.scope, message.session, theirs!.clientKey, nonce ?? NO_BYTES)
  }

  private closed(channel: C, end: LinkEnd): void {
    this.fed.delete(channel)
    const wasOpen = this.channels.delete(channel)
    if (wasOpen && channel.client !== "") this.closeRoute(channel.id)
    else if (wasOpen && this.peers.get(channel.id) === channel) {
      this.peers.delete(channel.id)
      this.core.peerDown(channel.id)
      if (isBad(channel, end)) {
        this.core.penalties.fault(channel.id, "bad_link", this.options.ports.clock.nowMs())
      }
    }
    // The end of a link is reported once for all its channels.
    if (end.what === "channel") this.options.ports.ended?.(channel.remote, end, wasOpen)
  }

  /** Where the reply names a node that sends the answer whole, the client gets only the digest. */
  private digested(reply: Reply): Reply {
    const { code, node, body } = reply
    if (code !== undefined || node === undefined) return reply
    const digest = this.digests.get(body) ?? (this.options.sha256 ?? sha256)(body)
    this.digests.set(body, digest)
    return { ...reply, body: digest }
  }

  private penalise(penalty: Penalty): void {
    if (penalty.kind === "throttle") {
      this.slowed.set(penalty.member, penalty.untilMs)
      return
    }
    const { detail } = penalty
    if (penalty.kind === "disconnectClient") {
      this.routes.get(penalty.route)?.close?.({ code: "overloaded", detail })
      return
    }
    this.peers.get(penalty.member)?.close({ code: "overloaded", detail })
  }

  /** A slowed member may use up its credit, but gets no more for now. */
  private isSlowed({ id, client }: C): boolean {
    const untilMs = client === "" ? this.slowed.get(id) : undefined
    if (untilMs === undefined) return false
    if (this.options.ports.clock.nowMs() < untilMs) return true
    this.slowed.delete(id)
    return false
  }
}
