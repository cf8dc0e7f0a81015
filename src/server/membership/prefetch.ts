/**
 * Prefetching, by which a candidate downloads the group's state before it becomes a member.
 *
 * The members endorse a candidate only once it has a recent state. Afterward, it needs to download
 * only the chunks that have changed in the meantime. The prefetcher asks the members in rotation
 * which snapshots they offer, and downloads from one member at a time.
 *
 * Members take their snapshots at different moments, so no quorum can vouch for a digest. Correct
 * members' snapshots share most of their chunks, however. Once correct members have supplied most
 * of the manifests, the prefetcher keeps or fetches a snapshot that shares those chunks.
 */
import { assert } from "../../base/assert.ts"
import { bytesEqual, NO_BYTES, toHex } from "../../base/bytes.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { sha256 } from "../../base/sha256.ts"
import { getChunkDigest, parseChunkEnds } from "../../state/blob.ts"
import type { MethodId } from "../../wire/messages/message.ts"
import type { FetchResult, FetchTarget, PeerFetch } from "../transfer/download.ts"
import {
  decodeOffers,
  type FetchRange,
  getRangeBytesMax,
  type OfferInfo
} from "../transfer/offers.ts"

export interface PrefetcherPorts {
  /** The protocols whose state is needed. A faulty member could offer any number of others. */
  readonly protocols: ReadonlyArray<MethodId>
  readonly request: (ask: PeerFetch) => void
  /** Starts a download, whose result must be passed to {@link Prefetcher.onFetchEnd}. */
  readonly start: (protocol: MethodId, wanted: FetchTarget) => void
  /** Called when a member's offer is refused, which includes a download that has failed. */
  readonly onRefused: (reason: string) => void
}

/** The minimum interval between polls. */
const POLL_MS = 200
/**
 * The initial time that a member is given to send its state before the next member is tried,
 * because a faulty member could send arbitrarily slowly. The time doubles whenever it runs out, so
 * that a correct member eventually has long enough.
 */
const SOURCE_TIMEOUT_MS = 10_000

/** The special request that lists a member's newest offers. */
const LIST_OFFERS: FetchRange = { digest: NO_BYTES, manifest: true, offset: 0, length: 0 }

interface Manifest {
  readonly digest: Uint8Array
  /** The digests of the chunks, in hexadecimal. */
  readonly chunks: ReadonlySet<string>
}

export class Prefetcher {
  private readonly limits: Limits
  private readonly ports: PrefetcherPorts
  /** The member that was polled last. */
  private source: NodeId = 0
  /** The offers that remain to be fetched from that member. */
  private remainingOffers: Array<OfferInfo> = []
  /** The snapshot that this node holds for each protocol. */
  private readonly fetched = new Map<MethodId, Manifest>()
  /** The manifest of each member's latest offer, by protocol. */
  private readonly manifests: ReadonlyMap<MethodId, Map<NodeId, Manifest>>
  /** The protocols and members for which this node has started a download. */
  private readonly tried = new Set<string>()
  private members: ReadonlyArray<NodeId> = []
  private nextPollMs = 0
  private sourceTimeoutMs = SOURCE_TIMEOUT_MS
  private sourceDeadlineMs = 0
  /** The prefetcher's request IDs are negative, to distinguish them from the downloader's. */
  private lastId = 0
  /** The ID of the current request for offers or a manifest, or 0 if no reply is wanted. */
  private pollId = 0

  constructor(limits: Limits, ports: PrefetcherPorts) {
    this.limits = limits
    this.ports = ports
    this.manifests = new Map(ports.protocols.map((protocol) => [protocol, new Map()]))
  }

  /**
   * Polls the next member when one is due. Polling continues after the download has completed,
   * because a member that restarts forgets which peers have fetched its state.
   *
   * @param members the connected members, in ascending order of ID
   */
  tick(members: ReadonlyArray<NodeId>, nowMs: number): void {
    this.members = members
    if (this.remainingOffers.length > 0 && nowMs < this.sourceDeadlineMs) return
    if (nowMs < this.nextPollMs || members.length === 0) return
    if (this.remainingOffers.length > 0) this.sourceTimeoutMs *= 2
    this.stop()
    this.nextPollMs = nowMs + POLL_MS
    this.sourceDeadlineMs = nowMs + this.sourceTimeoutMs
    this.source = members.find((node) => node > this.source) ?? members[0]!
    this.pollId = this.sendRequest(LIST_OFFERS)
  }

  get hasState(): boolean {
    return this.fetched.size === this.ports.protocols.length
  }

  handleResult(id: number, result: FetchResult): void {
    if (id !== this.pollId) return
    this.pollId = 0
    if (result.kind !== "ok") return this.stop()
    if (this.remainingOffers.length > 0) return this.acceptManifest(result.bytes)
    const offered = decodeOffers(result.bytes)
    if (offered === undefined) return this.refuse("its list of snapshots is malformed")
    this.remainingOffers = this.ports.protocols.flatMap(
      (protocol) => offered.find((it) => it.protocol === protocol) ?? []
    )
    if (this.remainingOffers.length === 0 && offered.length > 0)
      return this.refuse("it runs another protocol")
    const { fetchBytesMax } = this.limits
    const large = this.remainingOffers.find(({ length }) => length > fetchBytesMax)
    if (large === undefined) return this.fetchNext()
    const size = `${large.length} bytes (limit: ${fetchBytesMax})`
    this.refuse(`its snapshot is too large: ${size}, so raise "stateBytesMax"`)
  }

  private refuse(reason: string): void {
    this.stop()
    this.ports.onRefused(`refused the offer of node ${this.source}: ${reason}`)
  }

  private acceptManifest(bytes: Uint8Array): void {
    const { protocol, digest, length } = this.remainingOffers[0]!
    const ends = parseChunkEnds(bytes, length, this.limits.fetchRangeBytes)
    if (ends === undefined || !bytesEqual(sha256(bytes), digest))
      return this.refuse("its snapshot has an invalid manifest")
    const chunks = new Set(ends.map((_, chunk) => toHex(getChunkDigest(bytes, chunk))))
    this.getManifests(protocol).set(this.source, { digest, chunks })
    this.fetchNext()
  }

  /**
   * @param digest identifies the fetch, because an earlier fetch may end after the next has begun
   */
  onFetchEnd(digest: Uint8Array, result: Uint8Array | string): void {
    const [done] = this.remainingOffers
    if (done === undefined || this.pollId !== 0 || !bytesEqual(done.digest, digest)) return
    if (typeof result === "string") return this.refuse(result)
    const manifest = this.getManifests(done.protocol).get(this.source)
    assert(manifest !== undefined, "a download must start only after its manifest has arrived")
    this.fetched.set(done.protocol, manifest)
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
      const offered = this.getManifests(protocol).get(this.source)
      if (offered === undefined || !bytesEqual(offered.digest, digest)) {
        const range = { digest, manifest: true, offset: 0, length: getRangeBytesMax(this.limits) }
        this.pollId = this.sendRequest(range)
        return
      }
      if (this.isWorthFetching(protocol, offered)) {
        this.fetched.delete(protocol)
        this.tried.add(`${protocol}/${this.source}`)
        return this.ports.start(protocol, { digest, length, from: [this.source] })
      }
      this.remainingOffers.shift()
      // An empty range at the end of the blob tells the member that this node needs no more of it.
      this.sendRequest({ digest, manifest: false, offset: length, length: 0 })
    }
  }

  /** Returns false if the node holds a snapshot that has at least half as many useful chunks. */
  private isWorthFetching(protocol: MethodId, offered: Manifest): boolean {
    const held = this.fetched.get(protocol)
    if (held === undefined) return true
    if (bytesEqual(held.digest, offered.digest)) return false
    const known = this.members.flatMap((member) => this.getManifests(protocol).get(member) ?? [])
    // With two manifests, the node cannot tell which of them is genuine, so it tries each member.
    if (known.length < 3) return !this.tried.has(`${protocol}/${this.source}`)
    // A minority of Byzantine members cannot move the median beyond a correct member's value.
    const countUseful = ({ chunks }: Manifest): number =>
      known
        .map((other) => [...other.chunks].filter((chunk) => chunks.has(chunk)).length)
        .sort((a, b) => a - b)[known.length >> 1]!
    return 2 * countUseful(held) < countUseful(offered)
  }

  private getManifests(protocol: MethodId): Map<NodeId, Manifest> {
    const manifests = this.manifests.get(protocol)
    assert(manifests !== undefined, "only the offers of needed protocols may be fetched")
    return manifests
  }

  private sendRequest(range: FetchRange): number {
    const id = --this.lastId
    this.ports.request({ id, peer: this.source, ...range })
    return id
  }
}
