/**
 * Prefetching, by which a new member downloads the group's state before its first epoch begins.
 *
 * A new member counts toward quorums as soon as its epoch is active, so the existing members delay
 * activation while it prefetches. Afterward, it needs to download only the chunks that have changed
 * in the meantime. The prefetcher asks the members in rotation which snapshots they offer, and
 * downloads from one member at a time.
 */
import { bytesEqual, NO_BYTES } from "../../base/bytes.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { MethodId } from "../../wire/messages/message.ts"
import type { FetchResult, FetchTarget, PeerFetch } from "./download.ts"
import { decodeOffers, type FetchRange, type OfferInfo } from "./offers.ts"

export interface PrefetcherPorts {
  /** The protocols whose state is needed. A faulty member could offer any number of others. */
  readonly protocols: ReadonlyArray<MethodId>
  readonly request: (ask: PeerFetch) => void
  /** Starts a download, whose result must be passed to {@link Prefetcher.onFetchEnd}. */
  readonly start: (protocol: MethodId, wanted: FetchTarget) => void
}

/** The minimum interval between polls. */
const POLL_MS = 200
/**
 * The initial time that a member is given to send its state before the next member is tried,
 * because a faulty member could send arbitrarily slowly. The time doubles whenever it runs out, so
 * that a correct member eventually has long enough.
 */
const SOURCE_TIMEOUT_MS = 10_000

const KEEP_ALIVE_MS = 5_000
/** The special request that lists a member's newest offers. */
const LIST_OFFERS: FetchRange = { digest: NO_BYTES, manifest: true, offset: 0, length: 0 }

export class Prefetcher {
  private readonly limits: Limits
  private readonly ports: PrefetcherPorts
  /** The member that was polled last. */
  private source: NodeId = 0
  /** The offers that remain to be fetched from that member. */
  private remainingOffers: Array<OfferInfo> = []
  /** The digest that was last fetched for each protocol. */
  private readonly fetched = new Map<MethodId, Uint8Array>()
  private nextPollMs = 0
  private lastKeepAliveMs = 0
  private sourceTimeoutMs = SOURCE_TIMEOUT_MS
  private sourceDeadlineMs = 0
  /** The prefetcher's request IDs are negative, to distinguish them from the downloader's. */
  private lastId = 0
  /** The ID of the current poll, or 0 if its reply should be ignored. */
  private pollId = 0

  constructor(limits: Limits, ports: PrefetcherPorts) {
    this.limits = limits
    this.ports = ports
  }

  /**
   * Polls the next member when one is due. Polling continues after the download has completed,
   * because a member that restarts forgets which peers have fetched its state.
   *
   * @param members the connected members, in ascending order of ID
   */
  tick(members: ReadonlyArray<NodeId>, nowMs: number): void {
    if (this.remainingOffers.length > 0 && nowMs < this.sourceDeadlineMs)
      return this.sendKeepAlives(members, nowMs)
    if (nowMs < this.nextPollMs || members.length === 0) return
    if (this.remainingOffers.length > 0) this.sourceTimeoutMs *= 2
    this.stop()
    this.nextPollMs = nowMs + POLL_MS
    this.sourceDeadlineMs = nowMs + this.sourceTimeoutMs
    this.source = members.find((node) => node > this.source) ?? members[0]!
    this.pollId = this.sendRequest(LIST_OFFERS)
  }

  /**
   * Sends a request to each member other than the current source. A member that receives no
   * requests would conclude that this node has stopped prefetching, and would activate the epoch.
   */
  private sendKeepAlives(members: ReadonlyArray<NodeId>, nowMs: number): void {
    if (nowMs < this.lastKeepAliveMs + KEEP_ALIVE_MS) return
    this.lastKeepAliveMs = nowMs
    for (const peer of members) if (peer !== this.source) this.sendRequest(LIST_OFFERS, peer)
  }

  handleResult(id: number, result: FetchResult): void {
    if (id !== this.pollId || this.remainingOffers.length > 0 || result.kind !== "ok") return
    const { fetchBytesMax } = this.limits
    const offered = decodeOffers(result.bytes)?.filter(({ length }) => length <= fetchBytesMax)
    this.remainingOffers = this.ports.protocols.flatMap(
      (protocol) => offered?.find((it) => it.protocol === protocol) ?? []
    )
    this.fetchNext()
  }

  /**
   * @param digest identifies the fetch, because an earlier fetch may end after the next has begun
   */
  onFetchEnd(digest: Uint8Array, result: Uint8Array | string): void {
    const [done] = this.remainingOffers
    if (done === undefined || !bytesEqual(done.digest, digest)) return
    if (typeof result === "string") return this.stop()
    this.fetched.set(done.protocol, done.digest)
    this.fetchNext()
  }

  /** Abandons the current member's offers, and ignores any late reply to the poll. */
  stop(): void {
    this.remainingOffers = []
    this.pollId = 0
  }

  private fetchNext(): void {
    for (let [next] = this.remainingOffers; next !== undefined; [next] = this.remainingOffers) {
      const { protocol, digest, length } = next
      const lastDigest = this.fetched.get(protocol)
      if (lastDigest === undefined || !bytesEqual(lastDigest, digest))
        return this.ports.start(protocol, { digest, length, from: [this.source] })
      this.remainingOffers.shift()
      // An empty range at the end of the blob tells the member that this node has all of it.
      this.sendRequest({ digest, manifest: false, offset: length, length: 0 })
    }
  }

  private sendRequest(range: FetchRange, peer = this.source): number {
    const id = --this.lastId
    this.ports.request({ id, peer, ...range })
    return id
  }
}
