/**
 * Admission control, which bounds the resources that unauthenticated hosts can consume.
 *
 * Any host with network access can open connections, start handshakes and cancel requests, so each
 * of these is limited per source address. Connections and pending handshakes are also limited in
 * total. A connection carries a link once its handshake has succeeded. Throughout this file,
 * `remote` is the `address:port` of a connection's other end.
 *
 * Invariant: a connection that carries an established link is never evicted to admit another.
 */
import { assert } from "../base/assert.ts"
import { getPortConnectionsMax, type Limits } from "../base/limits.ts"
import { RateLimiter } from "../base/rateLimiter.ts"

interface AddressState {
  connections: number
  /** The number of streams whose handshake is still pending. */
  handshakes: number
  readonly limiter: RateLimiter
  /** Limits the rate of requests that are canceled or rejected. */
  readonly resets: RateLimiter
}

interface OpenConnection {
  readonly address: string
  /** The number of established links on the connection. */
  links: number
  /** Whether a handshake has started. The first is not rate limited, as the connection was. */
  handshakeStarted: boolean
  readonly close: () => void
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
  /** Disables the per-address limits, because all connections come from one proxy. */
  private readonly isBehindProxy: boolean
  private readonly addresses = new Map<string, AddressState>()
  /** The open connections, least recently used first. */
  private readonly open = new Map<string, OpenConnection>()
  private handshakes = 0

  constructor(limits: Limits, isBehindProxy = false) {
    this.limits = limits
    this.isBehindProxy = isBehindProxy
  }

  /**
   * Admits a connection, or returns the reason for rejecting it. At capacity, this evicts the least
   * recently used connection that has no link. Call {@link releaseConnection} when an admitted
   * connection closes.
   */
  admitConnection(remote: string, close: () => void, atMs: number): string | undefined {
    const { connectionsPerAddressMax, handshakesPerSecond } = this.limits
    const address = this.isBehindProxy
      ? undefined
      : (this.findAddress(remote) ?? this.add(remote, atMs))
    if (address !== undefined && address.resets.waitMs(atMs) > 0) {
      this.counters.resets++
      return "too many canceled or rejected requests from this address"
    }
    if (address?.limiter.tryTake(0, atMs) === false) {
      this.counters.rate++
      return `too many connections from this address (limit: ${handshakesPerSecond} per second)`
    }
    const addressKey = toAddressKey(remote)
    const isCrowded = address !== undefined && address.connections >= connectionsPerAddressMax
    if (isCrowded || this.open.size >= getPortConnectionsMax(this.limits)) {
      this.counters.connections++
      if (!this.evictConnection(isCrowded ? addressKey : undefined))
        return "connection limit reached and every connection is in use"
    }
    this.open.set(remote, { address: addressKey, links: 0, handshakeStarted: false, close })
    if (address !== undefined) address.connections++
    return undefined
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
    if (!this.open.delete(remote)) return
    const address = this.findAddress(remote)
    if (address !== undefined) address.connections--
  }

  /**
   * Records a canceled or rejected request, which costs the node as much as a request it serves.
   *
   * @param address a key from {@link getAddressKey}
   * @returns the milliseconds until the address is back within its rate limit
   */
  recordReset(address: string, atMs: number): number {
    const resets = this.addresses.get(address)?.resets
    if (resets === undefined) return 0
    const waitMs = resets.waitMs(atMs)
    return waitMs < this.limits.resetPenaltyMsMax ? resets.take(0, atMs) : waitMs
  }

  /** Returns the key under which a host is rate limited, or an empty string behind a proxy. */
  getAddressKey(remote: string): string {
    return this.isBehindProxy ? "" : toAddressKey(remote)
  }

  /**
   * Charges a handshake to its address before it starts, and returns a reason if the address is
   * over its rate limit. The caller should then stop accepting streams on the connection, because
   * rejecting a connection is cheaper than rejecting each stream.
   */
  recordHandshake(remote: string, atMs: number): string | undefined {
    const connection = this.open.get(remote)
    const isFirst = connection?.handshakeStarted === false
    if (connection !== undefined) connection.handshakeStarted = true
    if (isFirst || this.findAddress(remote)?.limiter.tryTake(0, atMs) !== false) return undefined
    this.counters.rate++
    return (
      "too many handshakes from this address (limit: " +
      `${this.limits.handshakesPerSecond} per second)`
    )
  }

  /**
   * Admits a stream, or returns the reason for rejecting it. Call {@link finishHandshake} when an
   * admitted stream's handshake ends.
   */
  admitStream(remote: string): string | undefined {
    const { handshakesOpenMax, handshakesOpenPerAddressMax } = this.limits
    if (this.handshakes >= handshakesOpenMax) {
      this.counters.streamsTotal++
      return `too many pending handshakes (limit: ${handshakesOpenMax})`
    }
    const address = this.findAddress(remote)
    if (address !== undefined && address.handshakes >= handshakesOpenPerAddressMax) {
      this.counters.streams++
      return `too many pending handshakes from this address (limit: ${handshakesOpenPerAddressMax})`
    }
    this.handshakes++
    if (address !== undefined) address.handshakes++
    return undefined
  }

  /** @param succeeded false if the handshake failed or timed out */
  finishHandshake(remote: string, succeeded: boolean, atMs: number): void {
    assert(this.handshakes > 0, "no handshake is pending")
    this.handshakes--
    const address = this.findAddress(remote)
    if (address === undefined) return
    address.handshakes--
    if (succeeded) return
    this.counters.failed++
    // `tryTake` stops at an empty bucket, so the address never goes into debt. If this node is
    // paused, all of its peers' handshakes time out, and a debt would lock those peers out.
    for (let left = FAILED_HANDSHAKE_COST; left > 0; left--) address.limiter.tryTake(0, atMs)
  }

  size(): { readonly addresses: number; readonly pendingHandshakes: number } {
    return { addresses: this.addresses.size, pendingHandshakes: this.handshakes }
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

  private findAddress(remote: string): AddressState | undefined {
    return this.isBehindProxy ? undefined : this.addresses.get(toAddressKey(remote))
  }

  private add(remote: string, atMs: number): AddressState {
    if (this.addresses.size >= this.limits.addressesMax) this.evictAddresses(atMs)
    const { handshakesPerSecond, handshakesBurst, resetsPerSecond, rateBurstMs } = this.limits
    const limiterOf = (messagesPerSecond: number, burstMs: number): RateLimiter =>
      new RateLimiter({ messagesPerSecond, bytesPerSecond: 1, burstMs })
    const address = {
      connections: 0,
      handshakes: 0,
      limiter: limiterOf(handshakesPerSecond, (1_000 * handshakesBurst) / handshakesPerSecond),
      resets: limiterOf(resetsPerSecond, rateBurstMs)
    }
    this.addresses.set(toAddressKey(remote), address)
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
