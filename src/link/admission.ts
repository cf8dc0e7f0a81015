/**
 * Admission control, which bounds the resources that unauthenticated hosts can consume.
 *
 * Any host with network access can open connections, start handshakes and cancel requests, so each
 * of these is limited per source address. Connections and pending handshakes are also limited in
 * total. A connection carries a link once its handshake has succeeded. Throughout this file,
 * `remote` is the `address:port` of a connection's other end.
 *
 * The limits of a trusted proxy's requests apply to the client address that the proxy reports. If
 * it reports none, as a TCP proxy does, each of its connections counts as one client.
 *
 * Invariants:
 * - A connection that carries an established link is never evicted to admit another.
 * - A full table of pending handshakes rejects only the source that holds the most.
 */
import { getPortConnectionsMax, type Limits } from "../base/limits.ts"
import { RateLimiter } from "../base/rateLimiter.ts"

/** The maximum delay that an address incurs for exceeding `resetsPerSecond`. */
export const RESET_PENALTY_MS_MAX = 10_000

interface AddressState {
  connections: number
  /** The number of streams whose handshake is still pending. */
  handshakes: number
  readonly limiter: RateLimiter
  /** Limits the rate of requests that are canceled or rejected. */
  readonly resets: RateLimiter
  /** Limits the rate of the requests that need no access, such as health checks. */
  readonly smallRequests: RateLimiter
}

interface OpenConnection {
  readonly address: string
  readonly isProxy: boolean
  /** The number of streams whose handshake is still pending. */
  handshakes: number
  /** The number of established links on the connection. */
  links: number
  /** Whether a handshake has started. The first is not rate limited, as the connection was. */
  handshakeStarted: boolean
  readonly close: () => void
}

/** The origin of a request, as returned by {@link Admission.identify}. */
export interface Source {
  readonly remote: string
  /** The key under which the per-address limits and quotas apply. */
  readonly client: string
  /** Whether a proxy reported the client, in which case other clients may share the connection. */
  readonly isReported: boolean
}

export interface PendingHandshake {
  readonly connection: OpenConnection
  readonly client: AddressState
  /** The host at the other end of the connection, which is the client unless it is a proxy. */
  readonly peer: AddressState
  readonly evict: () => void
}

/** A failed handshake is charged to the address's rate limit as this many extra connections. */
const FAILED_HANDSHAKE_COST = 8

export class Admission {
  /** The number of times that each limit was hit, and the number of failed handshakes. */
  readonly counters = {
    connections: 0,
    rate: 0,
    resets: 0,
    streams: 0,
    streamsTotal: 0,
    failed: 0
  }
  private readonly limits: Limits
  private readonly addresses = new Map<string, AddressState>()
  /** The open connections, least recently used first. */
  private readonly open = new Map<string, OpenConnection>()
  /** The pending handshakes, oldest first. */
  private readonly pending = new Set<PendingHandshake>()

  constructor(limits: Limits) {
    this.limits = limits
  }

  /**
   * Admits a connection, or returns the reason for rejecting it. At capacity, this evicts the least
   * recently used connection that has no link. Call {@link releaseConnection} when an admitted
   * connection closes.
   *
   * @param isProxy whether the connection comes from a trusted proxy, whose clients are not known
   * until they send requests
   */
  admitConnection(
    remote: string,
    close: () => void,
    atMs: number,
    isProxy = false
  ): string | undefined {
    const { connectionsPerAddressMax, handshakesPerSecond } = this.limits
    const addressKey = toAddressKey(remote)
    const address = this.getAddress(addressKey, atMs)
    if (!isProxy && this.isPenalized(addressKey, atMs)) {
      this.counters.resets++
      return "too many canceled or rejected requests from this address"
    }
    if (!isProxy && !address.limiter.tryTake(0, atMs)) {
      this.counters.rate++
      return `too many connections from this address (limit: ${handshakesPerSecond} per second)`
    }
    const isCrowded = !isProxy && address.connections >= connectionsPerAddressMax
    if (isCrowded || this.open.size >= getPortConnectionsMax(this.limits)) {
      this.counters.connections++
      if (!this.evictConnection(isCrowded ? addressKey : undefined))
        return "connection limit reached and every connection is in use"
    }
    this.open.set(remote, {
      address: addressKey,
      isProxy,
      handshakes: 0,
      links: 0,
      handshakeStarted: false,
      close
    })
    address.connections++
    return undefined
  }

  /** @param reported the client address in the request, which counts only from a trusted proxy */
  identify(remote: string, reported?: string): Source {
    const { isProxy, address = toAddressKey(remote) } = this.open.get(remote) ?? {}
    if (isProxy !== true) return { remote, client: address, isReported: false }
    if (reported === undefined) return { remote, client: remote, isReported: false }
    // A TCP proxy passes on a forged header, so a report must not affect hosts that connect
    // directly or through a different proxy.
    return { remote, client: `${toAddressKey(`${reported}:0`)} via ${address}`, isReported: true }
  }

  /** Marks the connection as recently used. Call this for each request. */
  touch(remote: string): void {
    const connection = this.open.get(remote)
    if (connection === undefined) return
    this.open.delete(remote)
    this.open.set(remote, connection)
  }

  /** Records that a link on the connection was established (1) or has since closed (-1). */
  updateLinkCount(remote: string, change: 1 | -1): void {
    const connection = this.open.get(remote)
    if (connection !== undefined) connection.links += change
  }

  /** This is idempotent, because an evicted connection is released again when it closes. */
  releaseConnection(remote: string): void {
    const connection = this.open.get(remote)
    if (connection === undefined) return
    this.open.delete(remote)
    this.addresses.get(connection.address)!.connections--
  }

  /**
   * Records a canceled or rejected request, which costs the node as much as a request it serves.
   *
   * @param address the `client` of a {@link Source}
   * @returns the milliseconds until the address is back within its rate limit
   */
  recordReset(address: string, atMs: number): number {
    return this.take(this.getAddress(address, atMs).resets, atMs)
  }

  /** Like {@link recordReset}, but for a request that any host may send. It never penalizes. */
  recordSmallRequest(address: string, atMs: number): number {
    return this.take(this.getAddress(address, atMs).smallRequests, atMs)
  }

  private take(limiter: RateLimiter, atMs: number): number {
    const waitMs = limiter.waitMs(atMs)
    return waitMs < RESET_PENALTY_MS_MAX ? limiter.take(0, atMs) : waitMs
  }

  /** Returns true while the address is over the rate limit of {@link recordReset}. */
  isPenalized(address: string, atMs: number): boolean {
    return (this.addresses.get(address)?.resets.waitMs(atMs) ?? 0) > 0
  }

  /**
   * Charges a handshake to its address before it starts, and returns a reason if the address is
   * over its rate limit. The caller should then stop accepting streams on the connection, because
   * rejecting a connection is cheaper than rejecting each stream.
   */
  recordHandshake({ remote, client }: Source, atMs: number): string | undefined {
    const connection = this.open.get(remote)
    const isFirst = connection?.handshakeStarted === false && !connection.isProxy
    if (connection !== undefined) connection.handshakeStarted = true
    if (isFirst || this.getAddress(client, atMs).limiter.tryTake(0, atMs)) return undefined
    this.counters.rate++
    return (
      "too many handshakes from this address (limit: " +
      `${this.limits.handshakesPerSecond} per second)`
    )
  }

  /**
   * Admits a stream, or returns the reason for rejecting it. Call {@link finishHandshake} when an
   * admitted stream's handshake ends.
   *
   * @param evict closes the stream if a later handshake takes its place
   */
  admitStream(source: Source, evict: () => void, atMs: number): PendingHandshake | string {
    const { handshakesOpenMax, handshakesOpenPerAddressMax, handshakesOpenPerConnectionMax } =
      this.limits
    const connection = this.open.get(source.remote)
    if (connection === undefined) return "the connection is closed"
    const client = this.getAddress(source.client, atMs)
    if (client.handshakes >= handshakesOpenPerAddressMax) {
      this.counters.streams++
      return `too many pending handshakes from this address (limit: ${handshakesOpenPerAddressMax})`
    }
    const isCrowded = connection.handshakes >= handshakesOpenPerConnectionMax
    if (isCrowded || this.pending.size >= handshakesOpenMax) {
      this.counters[isCrowded ? "streams" : "streamsTotal"]++
      const victim = this.findHeaviest(isCrowded ? connection : undefined)
      if (victim.client === client && victim.connection === connection) {
        return isCrowded
          ? `too many pending handshakes per connection (limit: ${handshakesOpenPerConnectionMax})`
          : `too many pending handshakes (limit: ${handshakesOpenMax})`
      }
      this.finishHandshake(victim, false, atMs)
      victim.evict()
    }
    const handshake = { connection, client, peer: this.addresses.get(connection.address)!, evict }
    this.pending.add(handshake)
    countHandshake(handshake, 1)
    return handshake
  }

  /**
   * This is idempotent, because an evicted handshake ends again when its stream closes.
   *
   * @param succeeded false if the handshake failed or timed out
   */
  finishHandshake(handshake: PendingHandshake, succeeded: boolean, atMs: number): void {
    if (!this.pending.delete(handshake)) return
    countHandshake(handshake, -1)
    if (succeeded) return
    const { limiter } = handshake.client
    this.counters.failed++
    // `tryTake` stops at an empty bucket, so the address never goes into debt. If this node is
    // paused, all of its peers' handshakes time out, and a debt would lock those peers out.
    for (let left = FAILED_HANDSHAKE_COST; left > 0; left--) limiter.tryTake(0, atMs)
  }

  size(): { readonly addresses: number; readonly pendingHandshakes: number } {
    return { addresses: this.addresses.size, pendingHandshakes: this.pending.size }
  }

  /**
   * Returns the oldest handshake of the source that holds the most, optionally on one connection.
   * Its client, its connection and its peer all count, because an attacker behind a proxy can
   * multiply the first by forging reports, or the second by reconnecting.
   */
  private findHeaviest(only: OpenConnection | undefined): PendingHandshake {
    let [heaviest, most]: [PendingHandshake | undefined, number] = [undefined, 0]
    for (const handshake of this.pending) {
      const { client, connection, peer } = handshake
      const held = client.handshakes + connection.handshakes + peer.handshakes
      if (held <= most || (only ?? connection) !== connection) continue
      heaviest = handshake
      most = held
    }
    return heaviest!
  }

  /** Closes the least recently used connection without a link, optionally from a given address. */
  private evictConnection(address: string | undefined): boolean {
    for (const [remote, connection] of this.open) {
      if (connection.links > 0 || (address ?? connection.address) !== connection.address) continue
      this.releaseConnection(remote)
      connection.close()
      return true
    }
    return false
  }

  private getAddress(key: string, atMs: number): AddressState {
    const known = this.addresses.get(key)
    if (known !== undefined) return known
    if (this.addresses.size >= this.limits.addressesMax) this.evictAddresses(atMs)
    const { handshakesPerSecond, handshakesBurst, resetsPerSecond, rateBurstMs } = this.limits
    const limiterOf = (messagesPerSecond: number, burstMs: number): RateLimiter =>
      new RateLimiter({ messagesPerSecond, bytesPerSecond: 1, burstMs })
    const address = {
      connections: 0,
      handshakes: 0,
      limiter: limiterOf(handshakesPerSecond, (1_000 * handshakesBurst) / handshakesPerSecond),
      resets: limiterOf(resetsPerSecond, rateBurstMs),
      smallRequests: limiterOf(resetsPerSecond, rateBurstMs)
    }
    this.addresses.set(key, address)
    return address
  }

  /**
   * Evicts the addresses that have no connections and are within their rate limit. If there are
   * none, evicts every address that has no connections.
   */
  private evictAddresses(atMs: number): void {
    const empty = [...this.addresses].filter(([, it]) => it.connections + it.handshakes === 0)
    const idle = empty.filter(([, { limiter }]) => limiter.isIdle(atMs))
    for (const [name] of idle.length > 0 ? idle : empty) this.addresses.delete(name)
  }
}

const countHandshake = ({ connection, client, peer }: PendingHandshake, change: 1 | -1): void => {
  for (const holder of new Set([connection, client, peer])) holder.handshakes += change
}

/**
 * Returns the IPv4 address in `address:port`, or the /64 prefix of an IPv6 address, because a
 * single subscriber typically controls a whole /64.
 */
export const toAddressKey = (name: string): string => {
  const remote = name.slice(0, name.lastIndexOf(":"))
  const mapped = /^::ffff:(\d+\.\d+\.\d+\.\d+)$/i.exec(remote)
  if (mapped !== null) return mapped[1]!
  if (!remote.includes(":")) return remote
  const [head = "", tail] = remote.split("%")[0]!.split("::")
  const groups = head.split(":")
  const last = tail?.split(":") ?? []
  const missing = tail === undefined ? 0 : Math.max(0, 8 - groups.length - last.length)
  const all = [...groups, ...new Array<string>(missing).fill("0"), ...last]
  const prefix = all.slice(0, 4).map((group) => Number.parseInt(group || "0", 16).toString(16))
  return `${prefix.join(":")}::/64`
}
