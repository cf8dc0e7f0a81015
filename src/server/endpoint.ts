/**
 * The endpoint, which connects a {@link ReplicaCore} to the channels of its peers and clients.
 *
 * The core knows peers only by node ID, and clients only by route. The endpoint maps both to
 * channels, decides who may open a channel, and feeds the peers' hellos to the startup barrier and
 * to the estimate of cluster time. It also applies backpressure, by granting flow-control credit
 * only while the core is keeping up. Each epoch has its own endpoint.
 *
 * Invariants:
 * - A peer has at most one open channel. A new channel replaces the old channel.
 * - Until the node has passed the startup barrier, it only runs its pending Effects and records
 *   gaps. It processes no other input, not even a membership change, and rejects client channels.
 *   A permanently disconnected node needs no barrier, because it can send nothing.
 * - A message with a caller's identity is accepted only on the *relay channel* of the member that
 *   it names, which is the channel on which that member makes calls for standard clients.
 * - In a durable group, a peer is rejected if its store ID has changed. That peer has lost its WAL
 *   and could equivocate. It halts once a correct member has rejected it.
 */

import { assert } from "../base/assert.ts"
import { bytesEqual, NO_BYTES, toHex } from "../base/bytes.ts"
import { ANONYMOUS_CLIENTS, getProxiedIdentity } from "../base/clientNames.ts"
import { mark } from "../base/coverageMark.ts"
import type { Limits } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import { RankSet } from "../base/rankSet.ts"
import { sha256 } from "../base/sha256.ts"
import { type Channel, type ChannelPort, isPeerViolation, type LinkEnd } from "../link/channel.ts"
import {
  checkHello,
  checkNodeId,
  checkRollback,
  checkStoreId,
  describeOtherStore
} from "../link/checkHello.ts"
import type { LinkSession } from "../link/handshake.ts"
import { ClusterClock } from "../quorum/clusterClock.ts"
import type { QuorumSystem } from "../quorum/QuorumSystem.ts"
import {
  type Hello,
  INCARNATION_BYTES,
  LINK_VERSION,
  STORE_ID_BYTES
} from "../wire/channelHello.ts"
import { listAddedPhases } from "../wire/definitions.ts"
import type { Goodbye } from "../wire/goodbye.ts"
import {
  type Cancel,
  type ClientMessage,
  getPayloadBytes,
  type Message,
  type PeerMessage,
  type Reply,
  type Request
} from "../wire/messages/message.ts"
import type { SigningScope } from "../wire/signedBytes.ts"
import type { Accounts } from "./accounts.ts"
import { type DialTarget, shouldDial } from "./dialOrder.ts"
import { describeProtocols } from "./engine/describeProtocols.ts"
import type { EngineStatus } from "./engine/status.ts"
import type { Route } from "./engine/types/input.ts"
import type { ProtocolSpec } from "./engine/types/protocol.ts"
import type { ReplicaPorts } from "./ports.ts"
import type { ReplicaCore } from "./replicaCore.ts"
import { SessionOwnerCache } from "./signing/verifiedCache.ts"
import { StartupBarrier } from "./startupBarrier.ts"
import type { StorageProblem } from "./wal/wal.ts"

export const STOPPING: Goodbye = { code: "not_ready", detail: "node is shutting down" }

const STARTING: Goodbye = {
  code: "not_ready",
  detail: "node is starting and waiting for its peers"
}

/** The part of a {@link Channel} that a node uses. */
export type EndpointChannel = Pick<
  Channel,
  "id" | "client" | "localHello" | "peerHello" | "remote" | "session" | "send" | "release" | "close"
> &
  Pick<ReplySink, "queuedBytes">

export interface EndpointPorts extends Pick<ReplicaPorts, "clock" | "wake"> {
  readonly randomBytes: (length: number) => Uint8Array
  /** Called when a channel is closed or rejected. */
  readonly onChannelClosed?: (remote: string, end: LinkEnd, wasOpen: boolean) => void
}

export interface EndpointParts {
  readonly core: ReplicaCore
  readonly status: EngineStatus
  readonly accounts: Accounts
}

export interface EndpointOptions<C extends EndpointChannel> {
  readonly self: NodeId
  readonly system: QuorumSystem
  readonly protocols: ReadonlyArray<ProtocolSpec>
  readonly limits: Limits
  /** The WAL's store ID, or `undefined` if there is no WAL. */
  readonly storeId: Uint8Array | undefined
  readonly group: {
    readonly name: string
    readonly digest: Uint8Array
    readonly durable: boolean
    /** The members' public keys. The map is empty if the group has no keys. */
    readonly keys: ReadonlyMap<NodeId, Uint8Array>
    /** With `"mounted"`, every call on a relay channel must come from a mounted route. */
    readonly allowAnonymous?: boolean | "mounted" | undefined
    /** See `Hello.requesters`. */
    readonly requestersDigest?: Uint8Array | undefined
  }
  /**
   * Returns a goodbye unless the link authenticates the identity that the hello claims. If this is
   * absent, links are treated as unauthenticated.
   */
  readonly checkLink?: ((peerHello: Hello, channel: C) => Goodbye | undefined) | undefined
  readonly ports: EndpointPorts
}

/** Receives the replies of one client. */
export interface ReplySink {
  readonly send: (reply: Reply) => void
  readonly queuedBytes?: number
}

/**
 * The time that a restarted node is given, once it has links to a quorum, to learn whether it is
 * lagging. If it reported readiness too early, a rolling upgrade could stop the next node and leave
 * two nodes unavailable at once.
 */
const READY_DELAY_MS = 1_500

/** An upper bound on the encoding of a reply without its payload. */
const REPLY_HEADER_BYTES = 64

const FOREIGN_SESSION = {
  code: "aborted",
  detail: "session belongs to a different client"
} as const

const TOO_MANY_UNREAD: Goodbye = {
  code: "link_overrun",
  detail: "the node holds too many unread replies; the client must reopen the channel"
}

const NOT_MOUNTED =
  "rejected a relayed call that did not come from a mounted route; " +
  'set "allowAnonymous": "mounted" in every group file'

export class ReplicaEndpoint<C extends EndpointChannel = EndpointChannel> {
  private readonly core: ReplicaCore
  private readonly status: EngineStatus
  private readonly accounts: Accounts
  private readonly options: EndpointOptions<C>
  private readonly definitions: string
  /** The WAL's store ID, or a random ID if there is no WAL. */
  private readonly storeId: Uint8Array
  /** A random ID for this run of the process. */
  private readonly incarnation: Uint8Array
  /** All open channels. */
  private readonly channels = new Set<C>()
  private readonly peers = new Map<NodeId, C>()
  /** When the node last gained links to a quorum. A single-node group never needs any. */
  private quorumSinceMs = Number.NEGATIVE_INFINITY
  /** The channels that have delivered messages since they were last granted credit. */
  private readonly awaitingCredit = new Set<C>()
  /** The first store ID that each member presented. Only durable groups record them. */
  private readonly storeIds = new Map<NodeId, string>()
  /** This node's estimate of cluster time. */
  private readonly clusterClock: ClusterClock
  private readonly startupBarrier: StartupBarrier
  /** Set once peers have shown that the WAL is stale. The node then halts on its next turn. */
  private staleWal: ReturnType<typeof checkRollback>
  private readonly routes = new Map<Route, ReplySink>()
  private routeCount = 0
  /** An upper bound on the replies that are waiting in the send queues of all clients. */
  private unreadBytes = 0
  /** Caches reply digests, because a client may request the same reply many times. */
  private readonly digests = new WeakMap<Uint8Array, Uint8Array>()
  private mayBegin = false
  private stopping = false
  /** The argument of {@link disconnectAll}, once it has been called. */
  private goodbye: Goodbye | undefined
  private readonly scope: SigningScope
  private readonly sessions: SessionOwnerCache

  constructor(parts: EndpointParts, options: EndpointOptions<C>) {
    this.core = parts.core
    this.status = parts.status
    this.accounts = parts.accounts
    this.options = options
    const { self, system, protocols, limits, ports } = options
    this.definitions = describeProtocols(protocols)
    this.scope = { digest: options.group.digest, epoch: 0 }
    this.sessions = new SessionOwnerCache(this.scope)
    this.storeId = options.storeId ?? ports.randomBytes(STORE_ID_BYTES)
    this.incarnation = ports.randomBytes(INCARNATION_BYTES)
    const { clock } = ports
    this.clusterClock = new ClusterClock(system, clock)
    const { durable } = options.group
    this.startupBarrier = new StartupBarrier(system, system.rank(self), limits, clock, durable)
  }

  /**
   * Replays the WAL. Call this first, and then {@link start}. See {@link ReplicaCore.bootSteps}.
   */
  *bootSteps(): Generator<number, StorageProblem | undefined> {
    const { group, ports, self, system } = this.options
    const problem = yield* this.core.bootSteps(false)
    if (problem !== undefined) return problem
    const { evictedMs, storeIds } = this.status
    // Evicting a client session proves that cluster time had reached `evictedMs`. The local clock
    // may have been set back since then, so take the later of the two.
    this.clusterClock.record(system.rank(self), Math.max(ports.clock.nowMs(), evictedMs))
    if (group.durable) for (const [node, storeId] of storeIds) this.storeIds.set(node, storeId)
    return undefined
  }

  /**
   * Lets the node start. Until then, it stays out of the protocol even if it is a quorum by itself.
   * @param isNew whether this process has created the WAL, which no peer can then dispute
   */
  start(isNew = false): void {
    this.mayBegin = true
    if (isNew) this.startupBarrier.skipWait()
    this.tryBegin()
  }

  /** Starts the core if the barrier is open. No other code may start an endpoint's core. */
  private tryBegin(): void {
    if (this.core.hasStarted || this.core.stopped) return
    if (this.goodbye === undefined && !(this.mayBegin && this.startupBarrier.isOpen)) return
    const { self, system } = this.options
    this.clusterClock.isMonotonic = true
    this.core.begin(this.clusterClock.nowMs(), this.clusterClock.getStartMs(system.rank(self)))
  }

  /** The goodbye with which clients are rejected, or `undefined` while the node serves them. */
  get notReadyReason(): Goodbye | undefined {
    return this.goodbye ?? (this.core.hasStarted ? undefined : STARTING)
  }

  /** Whether the node is running, has links to a quorum, and is not known to be lagging. */
  get isParticipating(): boolean {
    const { hasStarted, stopped } = this.core
    return hasStarted && !stopped && !this.stopping && !this.status.isLagging && this.hasQuorumLinks
  }

  /**
   * Whether the node is participating and has been connected for long enough to learn of any lag.
   * A rolling upgrade stops the next node as soon as this is true.
   */
  get isReady(): boolean {
    return (
      this.isParticipating &&
      this.options.ports.clock.nowMs() >= this.quorumSinceMs + READY_DELAY_MS
    )
  }

  get isDisconnected(): boolean {
    return this.goodbye !== undefined
  }

  private get hasQuorumLinks(): boolean {
    const { self, system } = this.options
    const reached = [self, ...this.peers.keys()].map((node) => system.rank(node))
    return system.quorum.has(RankSet.of(system.size, reached))
  }

  /** Processes a batch of inputs, and grants senders more credit if the core has caught up. */
  drain(): void {
    if (this.staleWal !== undefined) this.core.halt(this.staleWal.reason, this.staleWal.hint, true)
    this.tryBegin()
    this.core.drain()
    if (!this.core.isCaughtUp) return
    for (const channel of this.awaitingCredit) {
      if (this.core.isBacklogged(channel.client || channel.id)) continue
      this.awaitingCredit.delete(channel)
      channel.release()
    }
  }

  /** Rejects all further channels. */
  stopAccepting(): void {
    this.stopping = true
  }

  /** Stops all output and closes every channel. */
  stop(goodbye: Goodbye = STOPPING): void {
    this.core.stop()
    this.disconnectAll(goodbye)
  }

  /** Closes every channel permanently. The core keeps running its pending Effects. */
  disconnectAll(goodbye: Goodbye): void {
    this.stopAccepting()
    this.goodbye ??= goodbye
    for (const channel of [...this.channels]) channel.close(goodbye)
    this.routes.clear()
  }

  /** Opens a route for a caller that has no channel, such as the node's own client. */
  openRoute(sink: ReplySink): Route {
    const route = ++this.routeCount
    this.routes.set(route, sink)
    return route
  }
  handleClientMessage(route: Route, message: ClientMessage, client = ""): void {
    this.core.handleClientMessage(route, message, client)
  }
  closeRoute(route: Route): void {
    this.routes.delete(route)
    this.accounts.forgetRoute(route)
  }

  /** The members whose store IDs this node has recorded. */
  get knownMembers(): ReadonlyArray<NodeId> {
    return [...this.storeIds.keys()]
  }
  /** The open channel to a member. */
  channelTo(member: NodeId): C | undefined {
    return this.peers.get(member)
  }
  /** The number of connected clients. */
  get clientCount(): number {
    return [...this.channels].filter(({ client }) => client !== "").length
  }

  /** @param to the member that will receive the hello, or 0 for a client */
  makeHello(to: NodeId | 0 = 0): Hello {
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
      ...(to !== 0 && { definitions: this.definitions }),
      ...(group.requestersDigest && { requesters: group.requestersDigest }),
      receivedSequence: group.durable ? this.status.getHeard(to).from : 0,
      clockMs: this.clusterClock.nowMs()
    }
  }

  /** Returns the port for outgoing channels to `dialed`, or by default for incoming channels. */
  makePort(dialed?: DialTarget): ChannelPort<C> {
    const { checkLink } = this.options
    return {
      hello: (peerHello) => this.makeHello(dialed?.node ?? peerHello?.node),
      check: (peerHello, channel) =>
        checkHello(channel.localHello, peerHello) ??
        checkLink?.(peerHello, channel) ??
        this.check(peerHello, dialed),
      onOpen: (channel, peerHello) => this.handleOpened(channel, peerHello),
      receive: (channel, message) => this.receive(channel, message),
      onFragment: ({ id, client }, bytes) => {
        if (client === "") this.core.countArrived(id, bytes)
      },
      onClose: (channel, end) => {
        this.checkRefusal(channel, end, dialed)
        this.handleClosed(channel, end)
      }
    }
  }

  private check(peerHello: Hello, dialed: DialTarget | undefined): Goodbye | undefined {
    const { group, self, limits, system } = this.options
    const { node } = peerHello
    if (this.stopping) return STOPPING
    const refusal = this.accounts.getRefusal(node)
    if (refusal !== undefined) return { code: "resource_exhausted", detail: refusal }
    if (dialed !== undefined) {
      const mismatch = checkNodeId(dialed.node, dialed.address, peerHello)
      return mismatch ?? this.checkStores(peerHello)
    }
    if (node === 0) {
      if (this.notReadyReason !== undefined) return this.notReadyReason
      if (this.clientCount < limits.clientLinksMax) return undefined
      return {
        code: "resource_exhausted",
        detail: `too many connected clients (limit: ${limits.clientLinksMax})`
      }
    }
    if (system.rank(node) < 0) {
      return {
        code: "wrong_group",
        detail: `node ${node} is not a member of group "${group.name}"`
      }
    }
    if (shouldDial(group.keys, node, self)) return this.checkStores(peerHello)
    return {
      code: "not_ready",
      detail: `wrong dial direction: node ${self} initiates the link to node ${node}`
    }
  }

  /**
   * Checks that the peer has kept its WAL, and that this node's WAL covers what the peer received.
   */
  private checkStores(peerHello: Hello): Goodbye | undefined {
    const { group, self } = this.options
    const { node } = peerHello
    if (!group.durable) return undefined
    const changed = checkStoreId(this.storeIds.get(node), peerHello)
    if (changed !== undefined) return changed
    const rollback = checkRollback(self, peerHello, this.status.getHeard(node).by)
    if (rollback === undefined) return undefined
    this.dispute(node, rollback)
    return { code: "stale_store", detail: `${rollback.reason}; ${rollback.hint}` }
  }

  /** A member that refuses this node's store ID has known it with another WAL. */
  private checkRefusal(channel: C, { by, goodbye }: LinkEnd, dialed: DialTarget | undefined): void {
    const { group, checkLink } = this.options
    if (by !== "peer" || goodbye?.code !== "wrong_store" || !group.durable) return
    const node = this.peers.get(channel.id) === channel ? channel.id : dialed?.node
    // A dialed peer refuses without a hello, so nothing has checked its identity yet.
    if (node === undefined || checkLink?.({ ...channel.localHello, node }, channel)) return
    this.dispute(node, describeOtherStore(node, dialed?.address ?? channel.remote))
  }

  private dispute(node: NodeId, problem: NonNullable<typeof this.staleWal>): void {
    if (!this.startupBarrier.dispute(this.options.system.rank(node))) return
    this.staleWal = problem
    this.options.ports.wake()
  }

  private handleOpened(channel: C, peerHello: Hello): void {
    this.channels.add(channel)
    if (peerHello.node === 0) {
      assert(this.core.hasStarted, "a client must not connect before the node has started")
      channel.id = this.openRoute(channel)
      const key = toHex(peerHello.clientKey)
      channel.client = this.hasClientKey(channel, peerHello.clientKey)
        ? key
        : getProxiedIdentity(key)
      return
    }
    const { system, self } = this.options
    const rank = system.rank(peerHello.node)
    assert(rank >= 0 && peerHello.node !== self, "a peer must be another member of the group")
    const storeId = toHex(peerHello.storeId)
    if (this.options.group.durable && !this.storeIds.has(peerHello.node)) {
      this.storeIds.set(peerHello.node, storeId)
    }
    const old = this.peers.get(peerHello.node)
    channel.id = peerHello.node
    const hadQuorum = this.hasQuorumLinks
    this.peers.set(peerHello.node, channel)
    if (!hadQuorum && this.hasQuorumLinks) this.quorumSinceMs = this.options.ports.clock.nowMs()
    if (old !== undefined) {
      mark("node: channel replaced")
      old.close({ code: "replaced", detail: "replaced by a newer link" })
    }
    // A node without a WAL rejects the client sessions that were opened before it started, because
    // it may have executed their calls and forgotten them. If the node started without a quorum, it
    // took that cutoff (the expiry watermark) from its own clock. A slow clock would let old
    // sessions reopen, so the cutoff is corrected as peers report cluster time.
    const beganEarly = this.core.hasStarted && this.clusterClock.countMissing() > 0
    this.clusterClock.record(rank, peerHello.clockMs)
    const startMs = beganEarly ? this.clusterClock.getStartMs(system.rank(self)) : undefined
    const addedPhases = listAddedPhases(this.definitions, peerHello.definitions ?? "")
    this.core.peerUp(peerHello.node, storeId, this.clusterClock.nowMs(), startMs, addedPhases)
    this.startupBarrier.confirm(rank)
    this.tryBegin()
  }

  /**
   * The casts are safe because the channel has checked the message kind against the peer's role.
   */
  private receive(channel: C, message: Message): void {
    const { id, client } = channel
    this.awaitingCredit.add(channel)
    if (client === "") return this.core.receive(id, message as PeerMessage)
    const clientMessage = message as ClientMessage
    const problem = this.checkRelay(channel, clientMessage)
    if (problem !== undefined) return channel.close({ code: "unauthenticated", detail: problem })
    if (clientMessage.kind === "oneWay" || this.ownsSession(channel, clientMessage))
      return this.core.handleClientMessage(id, clientMessage, client)
    mark("node: session belongs to another client")
    if (clientMessage.kind === "cancel") return
    const { session, index } = clientMessage
    channel.send({ kind: "reply", session, index, body: NO_BYTES, ...FOREIGN_SESSION })
  }

  /** Returns the reason to reject a call because its identity is forged or missing. */
  private checkRelay({ client, session }: C, message: ClientMessage): string | undefined {
    if (message.kind === "cancel") return undefined
    const { identity } = message
    const { keys, allowAnonymous } = this.options.group
    if (identity === undefined && allowAnonymous !== "mounted") return undefined
    // A channel has this name only on an authenticated link; see `hasClientKey`.
    const isRelay = client.startsWith(ANONYMOUS_CLIENTS)
    // A member with a different group file may serve standard clients on its own port.
    if (identity === undefined) return isRelay ? NOT_MOUNTED : undefined
    if (isRelay && bytesEqual(session!.peerKey!, keys.get(identity.by) ?? NO_BYTES))
      return undefined
    return `forged identity: the call did not arrive on the relay channel of node ${identity.by}`
  }

  private isAuthenticated(link: LinkSession | undefined): boolean {
    return link?.peerKey !== undefined && this.options.checkLink !== undefined
  }

  /**
   * Returns true if the peer is the client that its hello names, which is assumed on an
   * unauthenticated link. The keys differ when a member proxies calls for clients without a key.
   */
  private hasClientKey({ session }: C, clientKey: Uint8Array): boolean {
    if (!this.isAuthenticated(session)) return true
    return bytesEqual(session!.peerKey!, clientKey)
  }

  /**
   * Checks that a session ID was derived from the client's key. Otherwise, an attacker who learned
   * the ID could use it before the real client does, for example right after this node restarts,
   * and the node would take the attacker for the session's owner.
   */
  private ownsSession({ session: link, peerHello }: C, message: Request | Cancel): boolean {
    if (!this.isAuthenticated(link)) return true
    const nonce = (message.kind === "request" && message.proof?.nonce) || message.nonce
    return this.sessions.ownsSession(
      this.scope,
      message.session,
      peerHello!.clientKey,
      nonce ?? NO_BYTES
    )
  }

  private handleClosed(channel: C, end: LinkEnd): void {
    this.awaitingCredit.delete(channel)
    const wasOpen = this.channels.delete(channel)
    if (wasOpen && channel.client !== "") this.closeRoute(channel.id)
    else if (wasOpen && this.peers.get(channel.id) === channel) {
      this.peers.delete(channel.id)
      this.core.peerDown(channel.id)
      if (isPeerViolation(channel, end)) this.accounts.recordFault(channel.id, "bad_link")
    }
    // The link pool reports a closed link once, on behalf of all its channels.
    if (end.scope === "channel") this.options.ports.onChannelClosed?.(channel.remote, end, wasOpen)
  }

  sendToPeer(peer: NodeId, message: PeerMessage): void {
    this.peers.get(peer)?.send(message)
  }

  getQueuedBytes(peer: NodeId): number {
    return this.peers.get(peer)?.queuedBytes ?? 0
  }

  /** Also closes the channels with the most unread replies, if those exceed the node's limit. */
  sendToClient(route: Route, fullReply: Reply): void {
    const reply = this.toDigestReply(fullReply)
    const { repliesUnreadBytesMax: max, creditBytes } = this.options.limits
    const sink = this.routes.get(route)
    if ((sink?.queuedBytes ?? 0) > 2 * creditBytes) this.accounts.chargeUnread(route, reply)
    sink?.send(reply)
    this.unreadBytes += REPLY_HEADER_BYTES + getPayloadBytes(reply)
    if (this.unreadBytes <= max) return
    const getQueued = ({ client, queuedBytes = 0 }: C) => (client === "" ? 0 : queuedBytes)
    this.unreadBytes = 0
    for (const channel of [...this.channels].sort((a, b) => getQueued(a) - getQueued(b))) {
      // Keep some room, so that the next replies do not repeat this scan.
      if (this.unreadBytes + getQueued(channel) <= 0.75 * max)
        this.unreadBytes += getQueued(channel)
      else channel.close(TOO_MANY_UNREAD, false)
    }
  }

  /** Replaces the body with its digest if another node is designated to send the full reply. */
  private toDigestReply(reply: Reply): Reply {
    const { code, node, body } = reply
    if (code !== undefined || node === undefined) return reply
    const digest = this.digests.get(body) ?? sha256(body)
    this.digests.set(body, digest)
    return { ...reply, body: digest }
  }

  disconnect(member: NodeId, detail: string): void {
    this.peers.get(member)?.close({ code: "resource_exhausted", detail })
  }
}
