/**
 * The link pool, which owns all of a host's links. Groups share links, so a pair of hosts needs
 * only one, on which each group opens its own channel.
 *
 * For incoming links, the pool routes each new channel to the group that its hello names. For
 * outgoing links, a {@link PooledLink} redials with exponential backoff, and a
 * {@link PersistentChannel} reopens its channel on each new link. Links are renewed
 * make-before-break: the old link stays open until all of its channels have moved to the new link.
 */
import { assert } from "../base/assert.ts"
import { bytesEqual } from "../base/bytes.ts"
import { mark } from "../base/coverageMark.ts"
import { isRetryable } from "../base/errorCode.ts"
import { Fifo } from "../base/fifo.ts"
import type { Limits } from "../base/limits.ts"
import type {
  Clock,
  Connection,
  ConnectionEvents,
  Encryption,
  UnaryEndpoints
} from "../base/ports.ts"
import type { Hello } from "../wire/channelHello.ts"
import type { Goodbye } from "../wire/goodbye.ts"
import { type Channel, type ChannelPort, formatGoodbye, type LinkEnd } from "./channel.ts"
import type { Handshake } from "./handshake.ts"
import { LinkDriver } from "./link.ts"
import { toUnaryLimits } from "./unary/unaryLink.ts"

/** A host to dial. Targets with the same `name` share a link. */
export interface LinkTarget {
  /** Identifies the combination of address, security level and expected key. */
  readonly name: string
  readonly address: string
  /** The public key with which the host must authenticate. It is absent on a plaintext link. */
  readonly key?: Uint8Array | undefined
  /** The members at both ends, if the link uses unary calls instead of a stream. */
  readonly unary?: UnaryEndpoints
  readonly handshake: () => Handshake
}

export interface LinkPoolOptions extends BackoffOptions {
  /** Opens a connection. Failures are reported to `events.onClose`, and never synchronously. */
  readonly dial: (address: string, events: ConnectionEvents, target: LinkTarget) => Connection
  /** Absent on a host that supports only plaintext links. */
  readonly encryption?: Encryption | undefined
  /** Creates the handshake for an incoming link. It is absent on a host that only dials. */
  readonly makeAcceptHandshake?: () => Handshake
  /** Requests a call to {@link LinkPool.flush} after the host's current turn. */
  readonly scheduleFlush: () => void
  /** Called when a link ends, and when the pool rejects a channel. */
  readonly onLinkEnd: (remote: string, end: LinkEnd, wasOpen: boolean) => void
}

/** A group's name, and the digest of its configuration, which each membership change alters. */
export interface GroupName {
  readonly name: string
  readonly digest: Uint8Array
}
/**
 * Returns a goodbye if a group rejects a host.
 *
 * @param peerKey the host's authenticated key, or `undefined` on a plaintext link
 */
export type HostCheck = (peerKey: Uint8Array | undefined) => Goodbye | undefined

interface OfferedGroup extends GroupName {
  readonly getPort: (peerHello: Hello) => ChannelPort | Goodbye
  readonly checkHost: HostCheck
}

const NO_GROUP: Goodbye = { code: "not_ready", detail: "this host runs no group yet" }

export class LinkPool {
  private isFlushing = false
  private readonly options: LinkPoolOptions
  /** The outgoing links, by target name. */
  private readonly pooled = new Map<string, PooledLink>()
  /** Every link, mapped to its `PooledLink` if it is outgoing. */
  private readonly links = new Map<LinkDriver, PooledLink | undefined>()
  /** Links to flush at the end of the turn. */
  private readonly dirty = new Fifo<LinkDriver>()
  private readonly groups = new Set<OfferedGroup>()
  private readonly createdMs: number
  private stopping: Goodbye | undefined

  constructor(options: LinkPoolOptions) {
    this.options = options
    this.createdMs = options.clock.nowMs()
  }

  get size(): { readonly links: number; readonly channels: number; readonly targets: number } {
    let channels = 0
    for (const link of this.links.keys()) channels += link.core.channelCount
    return { links: this.links.size, channels, targets: this.pooled.size }
  }

  /**
   * Accepts incoming channels for a group until the returned function is called.
   *
   * @param checkHost rejects hosts before they reach a port; by default, every host is admitted
   */
  offer(
    { name, digest }: GroupName,
    getPort: OfferedGroup["getPort"],
    checkHost: HostCheck = () => undefined
  ): () => void {
    const group = { name, digest, getPort, checkHost }
    this.groups.add(group)
    return () => void this.groups.delete(group)
  }

  /** Returns the first offered group's reason to reject a host, unless some group admits it. */
  checkHost(peerKey: Uint8Array): Goodbye | undefined {
    const goodbyes = Array.from(this.groups, ({ checkHost }) => checkHost(peerKey))
    return goodbyes.includes(undefined) ? undefined : (goodbyes[0] ?? NO_GROUP)
  }

  openPersistentChannel(target: LinkTarget, port: PersistentChannelPort): PersistentChannel {
    let link = this.pooled.get(target.name)
    if (link === undefined) {
      link = new PooledLink(this.options, (host) => this.dial(host, target))
      this.pooled.set(target.name, link)
    }
    const channel = new PersistentChannel(link, port, this.options)
    link.add(channel)
    return channel
  }

  /** Starts a link on an incoming connection. */
  accept(connection: Connection): ConnectionEvents {
    const accept = (inner: Connection): ConnectionEvents => this.acceptLink(inner)
    return this.options.encryption?.accept(connection, accept) ?? accept(connection)
  }

  private acceptLink(connection: Connection): ConnectionEvents {
    const { makeAcceptHandshake } = this.options
    assert(makeAcceptHandshake !== undefined, "a dial-only host cannot accept links")
    const link = this.makeLink(undefined, makeAcceptHandshake(), connection)
    if (this.stopping !== undefined) link.core.close(this.stopping)
    link.begin(connection)
    link.flush()
    return link.events
  }

  /**
   * Runs a turn's `work`, and then sends all queued frames. A frame that `work` queues does not
   * call `scheduleFlush`, because this turn sends it.
   */
  flush(work?: () => void): void {
    this.isFlushing = true
    try {
      work?.()
      for (let link = this.dirty.shift(); link !== undefined; link = this.dirty.shift()) {
        link.isDirty = false
        link.flush()
      }
    } finally {
      this.isFlushing = false
    }
  }

  /** Call this every `tickMs`. */
  tick(): void {
    const now = this.options.clock.nowMs()
    for (const [link, host] of [...this.links]) {
      if (host?.isDrained(link) === true) link.close(REPLACED)
      else link.tick()
    }
    for (const [name, host] of this.pooled) {
      host.tick(now)
      if (host.channels.size === 0 && host.link === undefined) this.pooled.delete(name)
    }
  }

  /** Rejects all further incoming links and channels. */
  stopAccepting(goodbye: Goodbye): void {
    this.stopping = goodbye
  }

  close(goodbye: Goodbye): void {
    this.stopping = goodbye
    this.pooled.clear()
    for (const link of [...this.links.keys()]) link.close(goodbye)
  }

  private dial(host: PooledLink, target: LinkTarget): LinkDriver {
    const { address, unary } = target
    const link = this.makeLink(host, target.handshake(), { remote: address, unary })
    const { dial, encryption } = this.options
    const open = (events: ConnectionEvents): Connection => dial(address, events, target)
    // Without encryption, the connection has no key, so a handshake that expects one rejects it.
    const isPlaintext = target.key === undefined || encryption === undefined
    link.begin(isPlaintext ? open(link.events) : encryption.dial(link.events, open))
    return link
  }

  private makeLink(
    host: PooledLink | undefined,
    handshake: Handshake,
    { remote, unary }: { readonly remote: string; readonly unary?: UnaryEndpoints | undefined }
  ): LinkDriver {
    const { clock, scheduleFlush, onLinkEnd } = this.options
    const limits = unary === undefined ? this.options.limits : toUnaryLimits(this.options.limits)
    let wasOpen = false
    const link: LinkDriver = new LinkDriver({
      limits,
      remote,
      handshake,
      unary,
      nowMs: clock.nowMs,
      onChannelOffer: (theirs) => this.routeChannel(theirs, link.core.session?.peerKey, remote),
      onOpen: () => {
        wasOpen = true
        host?.onOpen(link)
      },
      onGoAway: () => host?.replace(link),
      onClose: (end) => {
        this.links.delete(link)
        host?.onClose(link, end, wasOpen)
        onLinkEnd(remote, end, wasOpen)
      },
      scheduleFlush: () => {
        if (!link.isDirty) this.dirty.push(link)
        link.isDirty = true
        if (!this.isFlushing) scheduleFlush()
      }
    })
    this.links.set(link, host)
    return link
  }

  /**
   * Returns the port of the group that a peer's hello names, or a goodbye to reject the channel.
   */
  private routeChannel(
    peerHello: Hello,
    peerKey: Uint8Array | undefined,
    remote: string
  ): ChannelPort | Goodbye {
    if (this.stopping !== undefined) return this.stopping
    const admits = ({ checkHost }: OfferedGroup): boolean => checkHost(peerKey) === undefined
    const named = [...this.groups].filter(({ name }) => name === peerHello.group)
    // If no digest matches, fall back on a group with the same name. That group's `check` then
    // rejects the peer with an error that is more specific than "unknown group".
    const group =
      named.find(({ digest }) => bytesEqual(digest, peerHello.groupDigest)) ??
      named.find(admits) ??
      named[0]
    const portOrGoodbye =
      group === undefined
        ? this.rejectUnknownGroup(peerHello, [...this.groups].filter(admits))
        : (group.checkHost(peerKey) ?? group.getPort(peerHello))
    if ("code" in portOrGoodbye) {
      const end = {
        scope: "channel",
        by: "us",
        goodbye: portOrGoodbye,
        text: formatGoodbye(portOrGoodbye)
      } as const
      this.options.onLinkEnd(remote, end, false)
    }
    return portOrGoodbye
  }

  /** @param visible the groups that admit the peer. The error must not reveal any other group. */
  private rejectUnknownGroup(peerHello: Hello, visible: ReadonlyArray<GroupName>): Goodbye {
    const groupNames = [...new Set(visible.map(({ name }) => `"${name}"`))].join(", ")
    const reason = `unknown group "${peerHello.group}" (this host serves ${groupNames})`
    const isStarting =
      this.options.clock.nowMs() < this.createdMs + this.options.limits.helloTimeoutMs
    return isStarting
      ? { code: "not_ready", detail: `${reason}; the host is still starting` }
      : { code: "wrong_group", detail: `${reason}; check the address in the group file` }
  }
}

// ---------------------------------------------------------------- outgoing links

export const REPLACED: Goodbye = { code: "replaced", detail: "replaced by a newer link" }

export interface PersistentChannelPort extends ChannelPort {
  /** Called when the host is unreachable or rejects the link. The pool keeps redialing. */
  readonly onDialFailed: (end: LinkEnd) => void
}

/** A channel that survives reconnects by reopening on the newest link until it is closed. */
export class PersistentChannel {
  private channel: Channel | undefined
  /** The newest channel, while it is waiting for the peer's hello. */
  private opening: Channel | undefined
  private readonly link: PooledLink
  private readonly backoff: Backoff
  private readonly port: PersistentChannelPort

  constructor(link: PooledLink, port: PersistentChannelPort, options: BackoffOptions) {
    this.link = link
    this.backoff = new Backoff(options)
    this.port = {
      ...port,
      onOpen: (channel, peerHello) => {
        this.backoff.reset()
        if (this.opening === channel) this.opening = undefined
        const old = this.channel
        this.channel = channel
        port.onOpen(channel, peerHello)
        if (old !== channel) old?.close(REPLACED)
      },
      onClose: (channel, end) => {
        if (this.opening === channel) this.opening = undefined
        if (this.channel === channel) this.channel = undefined
        // During a renewal, the peer may close the old channel while the new one is still opening.
        // That is not a failure, so back off only if neither channel remains.
        if (this.isClosed) this.backoff.next(end.goodbye)
        port.onClose(channel, end)
      }
    }
  }

  /** The earliest time to reopen the channel, or infinity if it is open or opening. */
  get dueMs(): number {
    return this.isClosed ? this.backoff.dueMs : Number.POSITIVE_INFINITY
  }
  /** Skips the rest of the backoff. */
  retry(): void {
    this.backoff.dueMs = 0
    this.link.retry()
  }
  /** Opens a channel on a new link. The old channel stays until the peer accepts the new one. */
  open(link: LinkDriver): void {
    const channel = link.core.open(this.port)
    if (!channel.isClosed) this.opening = channel
  }
  onDialFailed(end: LinkEnd): void {
    this.port.onDialFailed(end)
  }
  close(goodbye: Goodbye): void {
    this.link.channels.delete(this)
    this.opening?.close(goodbye)
    this.channel?.close(goodbye)
  }
  private get isClosed(): boolean {
    return this.channel === undefined && this.opening === undefined
  }
}

/** Maintains an outgoing link to one host for as long as any group needs a channel to it. */
export class PooledLink {
  readonly channels = new Set<PersistentChannel>()
  link: LinkDriver | undefined
  /** The replacement for `link`, while its handshake is in progress. */
  private successor: LinkDriver | undefined
  /** The previous link, which is restored if `link` fails while the previous link is still open. */
  private predecessor: LinkDriver | undefined
  /** The time at which a successor was last dialed. */
  private replacedMs = Number.NEGATIVE_INFINITY
  private readonly options: BackoffOptions
  private readonly dial: (host: PooledLink) => LinkDriver
  private readonly backoff: Backoff

  constructor(options: BackoffOptions, dial: (host: PooledLink) => LinkDriver) {
    this.options = options
    this.dial = dial
    this.backoff = new Backoff(options)
  }
  add(channel: PersistentChannel): void {
    this.channels.add(channel)
    if (this.link === undefined && this.backoff.dueMs === 0) this.link = this.dial(this)
    else if (this.link?.core.isOpen === true) channel.open(this.link)
  }
  retry(): void {
    this.backoff.dueMs = 0
  }
  /** Returns true if `link` has been replaced and all of its channels have moved. */
  isDrained(link: LinkDriver): boolean {
    return this.link !== link && this.successor !== link && link.core.channelCount === 0
  }
  /** Call this every `tickMs`. */
  tick(nowMs: number): void {
    const { link } = this
    if (link?.needsRenewal === true) this.replace(link)
    if (link?.core.isOpen === true) this.openDue(link, nowMs)
    if (link !== undefined || this.successor !== undefined || nowMs < this.backoff.dueMs) return
    const isNeeded = [...this.channels].some((channel) => channel.dueMs <= nowMs)
    if (isNeeded) this.link = this.dial(this)
  }
  onOpen(link: LinkDriver): void {
    this.backoff.reset()
    const old = this.link
    this.link = link
    if (this.successor === link) this.successor = undefined
    if (old === undefined || old === link) return this.openDue(link, this.nowMs)
    mark("links: channels migrated")
    this.predecessor = old
    for (const channel of this.channels) channel.open(link)
  }
  onClose(link: LinkDriver, end: LinkEnd, wasOpen: boolean): void {
    if (this.predecessor === link) this.predecessor = undefined
    if (this.link !== link && this.successor !== link) return
    this.backoff.next(end.goodbye)
    if (this.successor === link) this.successor = undefined
    else {
      this.link = this.predecessor
      this.predecessor = undefined
    }
    if (wasOpen || this.link !== undefined) return
    for (const channel of this.channels) channel.onDialFailed(end)
  }
  /** Dials a successor, to which all channels will move. */
  replace(link: LinkDriver): void {
    if (this.channels.size === 0 || this.link !== link || this.successor !== undefined) return
    // A draining proxy may send GOAWAY on every new connection, so rate limit the replacements.
    const nextMs = this.replacedMs + this.options.limits.redialMsMax
    if (this.nowMs < Math.max(nextMs, this.backoff.dueMs)) return
    mark("links: replaced")
    this.replacedMs = this.nowMs
    this.successor = this.dial(this)
  }
  private get nowMs(): number {
    return this.options.clock.nowMs()
  }
  private openDue(link: LinkDriver, nowMs: number): void {
    for (const channel of this.channels) if (channel.dueMs <= nowMs) channel.open(link)
  }
}

export interface BackoffOptions {
  readonly limits: Limits
  readonly clock: Clock
  /** Returns a random integer from 0 to `below` - 1. */
  readonly random: (below: number) => number
}

const GRACEFUL_CODES: ReadonlySet<string> = new Set(["not_ready", "replaced", "canceled"])
/** Returns true if a goodbye is routine, such as for a shutdown or a renewal, and not an error. */
export const isGraceful = ({ code }: Goodbye): boolean => GRACEFUL_CODES.has(code)

/** Exponential backoff, with a higher cap for rejections that only an operator can resolve. */
export class Backoff {
  dueMs = 0
  private readonly options: BackoffOptions
  private waitMs: number
  private wasRejected = false

  constructor(options: BackoffOptions) {
    this.options = options
    this.waitMs = options.limits.redialMsMin
  }
  /**
   * Records a successful open, which resets the delay. After a rejection, the delay is kept,
   * because the peer is likely to accept the connection and then reject this host again.
   */
  reset(): void {
    if (!this.wasRejected) this.waitMs = this.options.limits.redialMsMin
  }
  next(goodbye: Goodbye | undefined): void {
    const { limits, clock, random } = this.options
    const failed = goodbye !== undefined && !isGraceful(goodbye)
    this.wasRejected = failed && !isRetryable(goodbye.code)
    const waitMsMax = this.wasRejected ? limits.redialRejectedMsMax : limits.redialMsMax
    const wait = failed ? Math.max(this.waitMs, limits.redialMsMax) : this.waitMs
    const waitMs = Math.min(wait, waitMsMax)
    // Jitter half of the delay, so that hosts do not all redial at once.
    this.dueMs = clock.nowMs() + Math.ceil(waitMs / 2) + random(Math.floor(waitMs / 2) + 1)
    this.waitMs = Math.min(2 * waitMs, waitMsMax)
  }
}
