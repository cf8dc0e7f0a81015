/**
 * The serving side of state transfer: the snapshots that a node offers to its peers.
 *
 * Offers are addressed by digest, held only in memory, and expire when they go unrequested. Each
 * peer has its own rate limit. Two special requests support prefetching: an empty digest lists the
 * newest offers, and a range that starts at the end of a blob acknowledges the whole blob.
 */

import { concatAll, toBigEndian, toHex } from "../../base/bytes.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { RateLimiter } from "../../base/rateLimiter.ts"
import { type Blob, DIGEST_BYTES, getManifestBytesMax } from "../../state/blob.ts"
import type { MethodId } from "../../wire/messages/message.ts"

/** A byte range of a snapshot that a member offers for state transfer. */
export interface FetchRange {
  /** The snapshot's digest. */
  readonly digest: Uint8Array
  /** Whether the range refers to the snapshot's list of chunk digests instead of its data. */
  readonly manifest: boolean
  /** The start of the range, in bytes. */
  readonly offset: number
  /** The number of bytes requested. The reply is shorter if the data ends first. */
  readonly length: number
}
/** The reply to a request for a byte range: the `bytes`, or the reason why they were not sent. */
export type RangeReply =
  | { readonly kind: "ok"; readonly bytes: Uint8Array }
  | { readonly kind: "not_offered" }
  /** The requester has exceeded its rate limit, and should retry after `waitMs`. */
  | { readonly kind: "throttled"; readonly waitMs: number }

/** Returns the longest range that may be requested, whether of chunks or of a manifest. */
export const getRangeBytesMax = (limits: Limits): number =>
  Math.max(
    limits.fetchRangeBytes,
    getManifestBytesMax(limits.fetchBytesMax, limits.fetchChunkBytes)
  )

export const makeFetchLimiter = ({ fetchBytesPerSecond }: Limits): RateLimiter =>
  new RateLimiter({ bytesPerSecond: fetchBytesPerSecond, burstMs: 100 })

interface Offer {
  readonly blob: Blob
  /** When the blob was last offered or requested. */
  usedMs: number
  wasRequested: boolean
  /** The peers that have acknowledged the whole blob. */
  readonly fetchedBy: Set<NodeId>
}

/** Describes a snapshot that a member offers. */
export interface OfferInfo {
  readonly protocol: MethodId
  readonly digest: Uint8Array
  readonly length: number
}
const OFFER_INFO_BYTES = 4 + DIGEST_BYTES + 8

const encodeOffer = ({ protocol, digest, length }: OfferInfo): Uint8Array =>
  concatAll([toBigEndian(protocol, 4), digest, toBigEndian(length, 8)])

/** Decodes the reply to a request with an empty digest. Returns `undefined` if it is malformed. */
export const decodeOffers = (bytes: Uint8Array): ReadonlyArray<OfferInfo> | undefined => {
  if (bytes.length % OFFER_INFO_BYTES !== 0) return undefined
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  return Array.from({ length: bytes.length / OFFER_INFO_BYTES }, (_, i) => {
    const at = i * OFFER_INFO_BYTES
    return {
      protocol: view.getUint32(at),
      digest: bytes.slice(at + 4, at + 4 + DIGEST_BYTES),
      length: Number(view.getBigUint64(at + 4 + DIGEST_BYTES))
    }
  })
}

const NOT_OFFERED: RangeReply = { kind: "not_offered" }

type FindBlob = (digest: Uint8Array) => Blob | undefined

export class Offers {
  readonly counters = { served: 0, servedBytes: 0, throttled: 0 }
  private readonly limits: Limits
  /** The offers, by digest in hexadecimal. */
  private readonly offers = new Map<string, Offer>()
  /**
   * The digest of each protocol's newest offer. That offer does not expire, because a member that
   * has been offline may ask for it at any time.
   */
  private readonly newest = new Map<MethodId, string>()
  private readonly rates = new Map<NodeId, RateLimiter>()
  private readonly findStored: FindBlob

  /** @param findStored returns a blob that can be fetched without having been offered */
  constructor(limits: Limits, findStored: FindBlob = () => undefined) {
    this.findStored = findStored
    this.limits = limits
  }

  /**
   * Adds an offer. If there is no room, older offers are evicted. The new offer is never refused,
   * because it is the one that lagging members are told to fetch.
   */
  offer(protocol: MethodId, blob: Blob, nowMs: number): void {
    this.newest.set(protocol, toHex(blob.digest))
    this.add(blob, nowMs)
  }

  /** Holds on to a blob that a peer is downloading, unless that could end another download. */
  keep(blob: Blob, nowMs: number): void {
    if (this.hasCapacity(blob) || this.listIdle(nowMs).length > 0) this.add(blob, nowMs)
  }

  private add(blob: Blob, nowMs: number): void {
    const key = toHex(blob.digest)
    const existing = this.offers.get(key)
    if (existing !== undefined) {
      existing.usedMs = nowMs
      return
    }
    this.expire(nowMs)
    while (!this.hasCapacity(blob)) this.evictOne(nowMs)
    this.offers.set(key, { blob, usedMs: nowMs, wasRequested: false, fetchedBy: new Set() })
  }

  serve(peer: NodeId, range: FetchRange, nowMs: number): RangeReply {
    const { digest, manifest, offset, length } = range
    if (digest.length === 0) return { kind: "ok", bytes: this.encodeNewestOffers() }
    const offer = digest.length === DIGEST_BYTES ? this.offers.get(toHex(digest)) : undefined
    const blob = offer?.blob ?? this.findStored(digest)
    if (blob === undefined) return NOT_OFFERED
    const isInside = offset <= (manifest ? blob.manifest : blob).length
    // A manifest is requested whole, with the length that the requester's own limits allow.
    if (!isInside || (!manifest && length > getRangeBytesMax(this.limits))) return NOT_OFFERED
    if (offer !== undefined) [offer.usedMs, offer.wasRequested] = [nowMs, true]
    if (!manifest && offset === blob.length) offer?.fetchedBy.add(peer)
    let rate = this.rates.get(peer)
    if (rate === undefined) this.rates.set(peer, (rate = makeFetchLimiter(this.limits)))
    // Check the rate first, so that a flood of requests does not make the node copy ranges.
    if (rate.waitMs(nowMs) > 0) {
      this.counters.throttled++
      return { kind: "throttled", waitMs: Math.ceil(rate.waitMs(nowMs)) }
    }
    const bytes = manifest
      ? blob.manifest.subarray(offset, offset + length)
      : blob.slice(offset, length)
    rate.take(bytes.length, nowMs)
    this.counters.served++
    this.counters.servedBytes += bytes.length
    return { kind: "ok", bytes }
  }

  /** Returns true if the peer has prefetched all of the newest offers. */
  hasFetched(peer: NodeId): boolean {
    const newest = [...this.newest.values()].map((key) => this.offers.get(key))
    return newest.length > 0 && newest.every((offer) => offer?.fetchedBy.has(peer))
  }

  clear(): void {
    this.offers.clear()
    this.newest.clear()
  }

  /** Deletes the offers that have been idle for `fetchIdleMs`, except each protocol's newest. */
  expire(nowMs: number): void {
    for (const [key, { usedMs }] of this.offers) {
      const isIdle = nowMs - usedMs >= this.limits.fetchIdleMs
      if (isIdle && !this.isNewest(key)) this.offers.delete(key)
    }
  }

  get size(): { readonly offers: number; readonly bytes: number } {
    const bytes = [...this.offers.values()].reduce((sum, { blob }) => sum + blob.length, 0)
    return { offers: this.offers.size, bytes }
  }

  private hasCapacity(next: Blob): boolean {
    const { fetchOffersMax, fetchSmallBytes, fetchRangeBytes } = this.limits
    if (this.offers.size < fetchOffersMax) return true
    const blobs = [next, ...[...this.offers.values()].map(({ blob }) => blob)]
    const sizes = blobs.map(({ length }) => Math.max(length, fetchRangeBytes))
    return sizes.reduce((sum, size) => sum + size, 0) <= fetchSmallBytes
  }

  private encodeNewestOffers(): Uint8Array {
    const offered = [...this.newest].flatMap(([protocol, key]) => {
      const blob = this.offers.get(key)?.blob
      if (blob === undefined) return []
      const { digest, length } = blob
      return encodeOffer({ protocol, digest, length })
    })
    return concatAll(offered)
  }

  private isNewest(key: string): boolean {
    return [...this.newest.values()].includes(key)
  }

  /** Evicts the oldest offer, preferring one that is not being downloaded and is not the newest. */
  private evictOne(nowMs: number): void {
    const idle = this.listIdle(nowMs)
    const [oldest] = this.offers.keys()
    this.offers.delete(idle.find((key) => !this.isNewest(key)) ?? idle[0] ?? oldest!)
  }

  private listIdle(nowMs: number): ReadonlyArray<string> {
    return [...this.offers].flatMap(([key, { wasRequested, usedMs }]) =>
      !wasRequested || nowMs - usedMs >= this.limits.fetchTimeoutMs ? key : []
    )
  }
}
