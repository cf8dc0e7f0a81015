/**
 * Downloads snapshots, as blobs, from several peers in parallel.
 *
 * A blob's digest covers its *manifest*, which lists the digests of its chunks. The downloader
 * fetches the manifest first and verifies each chunk on arrival, so a Byzantine peer is detected at
 * its first invalid chunk. Chunks that are unchanged since the previous download are reused.
 *
 * The last ranges are hedged: a peer with nothing else to send is also asked for a range that is
 * overdue at another peer. An unresponsive peer therefore does not delay a fetch by a full timeout.
 */

import { assert } from "../../base/assert.ts"
import { bytesEqual } from "../../base/bytes.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { RateLimiter } from "../../base/rateLimiter.ts"
import { sha256 } from "../../base/sha256.ts"
import { getManifestBytesMax } from "../../state/blob.ts"
import { type FetchRange, getRangeBytesMax, makeFetchLimiter, type RangeReply } from "./offers.ts"
import { type BlobParts, PartialBlob, type Source, type Span } from "./partialBlob.ts"

export interface PeerFetch extends FetchRange {
  readonly id: number
  readonly peer: NodeId
}
export interface FetchTarget {
  readonly digest: Uint8Array
  /** The blob's size in bytes, which is at most `fetchBytesMax`. */
  readonly length: number
  /** The peers that offer the blob. */
  readonly from: ReadonlyArray<NodeId>
}
/** A peer's reply, or `unreachable` if the request failed. */
export type FetchResult = RangeReply | { readonly kind: "unreachable" }

export interface FetchPorts {
  /** Sends a request. Its result must never be delivered synchronously. */
  readonly request: (ask: PeerFetch) => void
  /** Called once per fetch, with either the verified blob and its manifest or an error message. */
  readonly onEnd: (
    key: string,
    digest: Uint8Array,
    result: Uint8Array | string,
    manifest?: Uint8Array
  ) => void
}

/** The number of consecutive timeouts after which a source is dropped. */
const TIMEOUTS_MAX = 3
const DOUBLINGS_MAX = 10
/** A request is overdue after this fraction of `fetchTimeoutMs`, which is 250 ms by default. */
const OVERDUE_FRACTION = 1 / 20
/** The chunk list is small, so it is expected within this fraction of `fetchTimeoutMs`. */
const MANIFEST_FRACTION = 1 / 5
/** A fetch is first considered stuck after this fraction of `fetchTimeoutMs` without progress. */
const STUCK_FRACTION = 1 / 10

interface PendingRequest {
  readonly blob: PartialBlob
  readonly source: Source
  /** The requested chunks, or `undefined` for the manifest. */
  readonly span: Span | undefined
  readonly sentMs: number
}

export class Downloader {
  readonly counters = { chunks: 0, reused: 0, wrong: 0, slow: 0, late: 0 }
  private readonly limits: Limits
  private readonly ports: FetchPorts
  private readonly blobs = new Map<string, PartialBlob>()
  /** The chunks from each key's previous fetch, many of which the next blob is likely to share. */
  private readonly earlier = new Map<string, { readonly parts: BlobParts; atMs: number }>()
  private readonly pending = new Map<number, PendingRequest>()
  private readonly rate: RateLimiter
  private lastId = 0
  /** The number of fetches that {@link failIfStuck} has ended since a fetch last completed. */
  private stuckFetches = 0

  constructor(limits: Limits, ports: FetchPorts) {
    this.limits = limits
    this.ports = ports
    this.rate = makeFetchLimiter(limits)
  }

  /**
   * Starts a fetch, or adds sources to it. A fetch of a different digest under the same key is
   * canceled without a call to `onEnd`.
   */
  start(key: string, target: FetchTarget, nowMs: number): void {
    let blob = this.blobs.get(key)
    if (blob === undefined || !bytesEqual(blob.digest, target.digest)) {
      if (blob !== undefined) this.end(blob, nowMs)
      blob = new PartialBlob(key, target, this.earlier.get(key)?.parts, nowMs)
      this.earlier.delete(key)
      this.blobs.set(key, blob)
    }
    blob.addSources(target.from)
    this.advance(blob, nowMs)
  }

  handleResult(id: number, result: FetchResult, nowMs: number): void {
    const request = this.pending.get(id)
    if (request === undefined) {
      this.counters.late++
      return
    }
    const { blob, source } = request
    this.forget(id, request)
    if (this.accept(request, result, nowMs)) {
      source.timeouts = 0
      source.disconnects = 0
      blob.progressMs = nowMs
    } else this.requeue(request)
    this.advance(blob, nowMs)
  }

  /**
   * Fails a fetch that has made no recent progress. Call this when a newer snapshot is waiting to
   * be fetched. Otherwise, unresponsive sources would delay the newer snapshot for `fetchStallMs`,
   * even though other peers offer it. A fetch that is making progress continues, because a node
   * that switched to every newer snapshot might never finish one.
   *
   * The timeout starts short, because the source may be a failed leader that the group cannot
   * replace without this node. It doubles with each failure, so that a slow link gets enough time.
   */
  failIfStuck(key: string, nowMs: number): void {
    const blob = this.blobs.get(key)
    if (blob === undefined) return
    const fractionMax = blob.parts === undefined ? MANIFEST_FRACTION : 1
    const fraction = Math.min(STUCK_FRACTION * 2 ** this.stuckFetches, fractionMax)
    if (nowMs - blob.progressMs < fraction * this.limits.fetchTimeoutMs) return
    this.stuckFetches++
    this.end(blob, nowMs)
    this.ports.onEnd(key, blob.digest, describeFailure(blob, true))
  }

  /** Restarts the expiry timer of the chunks that were kept from previous fetches. */
  retainParts(nowMs: number): void {
    for (const kept of this.earlier.values()) kept.atMs = nowMs
  }

  /** Call this every `tickMs`. */
  tick(nowMs: number): void {
    const timedOut = new Map<Source, PartialBlob>()
    for (const [id, request] of this.pending) {
      if (nowMs - request.sentMs < this.limits.fetchTimeoutMs) continue
      this.forget(id, request)
      this.requeue(request)
      timedOut.set(request.source, request.blob)
    }
    for (const [source, { sources }] of timedOut) {
      const isOther = (other: Source): boolean => other !== source && other.dropped === undefined
      // Keep the last source however slow it is. Dropping it would fail the fetch, and the transfer
      // would have to start over with a newer snapshot.
      const isNeeded = ![...sources.values()].some(isOther)
      if (++source.timeouts >= TIMEOUTS_MAX && source.dropped === undefined && !isNeeded)
        this.drop(source, "slow")
    }
    for (const [key, { atMs }] of this.earlier) {
      if (nowMs - atMs >= this.limits.fetchIdleMs) this.earlier.delete(key)
    }
    for (const blob of [...this.blobs.values()]) this.advance(blob, nowMs)
  }

  get size(): { readonly fetches: number; readonly bytes: number; readonly requests: number } {
    const parts = [...this.earlier.values()].map((kept) => kept.parts)
    for (const { reusableParts } of this.blobs.values()) parts.push(...reusableParts)
    const bytes = parts.reduce((sum, part) => sum + part.bytes.length, 0)
    return { fetches: this.blobs.size, bytes, requests: this.pending.size }
  }

  /** Applies a result, and returns true if it contained valid data. */
  private accept(
    { blob, source, span }: PendingRequest,
    result: FetchResult,
    nowMs: number
  ): boolean {
    switch (result.kind) {
      case "ok": {
        if (span === undefined && this.acceptManifest(blob, result.bytes, nowMs)) return true
        if (span !== undefined && blob.accept(span, result.bytes)) {
          this.counters.chunks += span.end - span.first
          for (const [id, hedged] of this.pending) if (hedged.span === span) this.forget(id, hedged)
          return true
        }
        this.drop(source, "wrong")
        return false
      }
      case "not_offered":
        source.dropped ??= "not_offered"
        return false
      case "throttled":
        source.notBeforeMs = nowMs + Math.min(result.waitMs, this.limits.fetchTimeoutMs)
        return false
      case "unreachable": {
        const { redialMsMin, redialMsMax } = this.limits
        const doubled = redialMsMin * 2 ** Math.min(source.disconnects++, DOUBLINGS_MAX)
        source.notBeforeMs = nowMs + Math.min(doubled, redialMsMax)
        return false
      }
    }
  }

  private acceptManifest(blob: PartialBlob, manifest: Uint8Array, nowMs: number): boolean {
    if (blob.parts !== undefined) return bytesEqual(blob.parts.manifest, manifest)
    if (!bytesEqual(sha256(manifest), blob.digest)) return false
    if (blob.begin(manifest, this.limits.fetchRangeBytes)) {
      this.counters.reused += blob.reused
      return true
    }
    // The manifest matches the digest, so the fault lies with the blob's creator, not this peer.
    this.end(blob, nowMs)
    const reason = `chunk list does not describe a snapshot of ${blob.length} bytes`
    this.ports.onEnd(blob.key, blob.digest, reason)
    return true
  }

  /** Makes a range available to other peers, unless another request for it is in flight. */
  private requeue({ blob, span }: Pick<PendingRequest, "blob" | "span">): void {
    if (span === undefined || [...this.pending.values()].some((it) => it.span === span)) return
    blob.requeue(span)
  }

  /** Returns a range whose newest request is overdue. */
  private findOverdueSpan(blob: PartialBlob, nowMs: number): Span | undefined {
    const limitMs = nowMs - OVERDUE_FRACTION * this.limits.fetchTimeoutMs
    const requests = [...this.pending.values()].filter((request) => request.blob === blob)
    const recent = new Set(
      requests.filter(({ sentMs }) => sentMs > limitMs).map(({ span }) => span)
    )
    return requests.find(({ span }) => span !== undefined && !recent.has(span))?.span
  }

  private drop(source: Source, reason: "wrong" | "slow"): void {
    source.dropped = reason
    this.counters[reason]++
    for (const [id, request] of this.pending) {
      if (request.source !== source) continue
      this.forget(id, request)
      this.requeue(request)
    }
  }

  /**
   * Ends the fetch if it has completed or failed, and otherwise sends every request that it can.
   */
  private advance(blob: PartialBlob, nowMs: number): void {
    if (this.blobs.get(blob.key) !== blob) return
    const sources = [...blob.sources.values()].filter(({ dropped }) => dropped === undefined)
    const stalled = nowMs - blob.progressMs >= this.limits.fetchStallMs
    if (blob.isComplete || sources.length === 0 || stalled) {
      if (blob.isComplete) this.stuckFetches = 0
      this.end(blob, nowMs)
      const result = blob.isComplete ? blob.parts!.bytes : describeFailure(blob, stalled)
      return this.ports.onEnd(blob.key, blob.digest, result, blob.parts?.manifest)
    }
    for (let hasSent = true; hasSent;) {
      hasSent = false
      // Send one request per source in each pass, so that all sources share the work.
      for (const source of sources) {
        if (source.notBeforeMs <= nowMs && this.requestNext(blob, source, nowMs)) hasSent = true
      }
    }
  }

  private requestNext(blob: PartialBlob, source: Source, nowMs: number): boolean {
    const { fetchRequestsMax, fetchChunkBytes, fetchRangeBytes } = this.limits
    if (blob.parts === undefined) {
      // The manifest is small, so it is requested from every source.
      if (source.inFlight > 0) return false
      if (!this.rate.tryTake(getManifestBytesMax(blob.length, fetchChunkBytes), nowMs)) return false
      // Request the maximum length. If `blob.length` were wrong, a truncated manifest would fail
      // verification and this source would be blamed.
      const length = getRangeBytesMax(this.limits)
      this.sendRequest(blob, source, undefined, { manifest: true, offset: 0, length }, nowMs)
      return true
    }
    if (source.inFlight >= (source.timeouts > 0 ? 1 : fetchRequestsMax)) return false
    const span =
      blob.take(fetchRangeBytes) ??
      (source.inFlight === 0 ? this.findOverdueSpan(blob, nowMs) : undefined)
    if (span === undefined) return false
    const range = blob.toByteRange(span)
    if (!this.rate.tryTake(range.length, nowMs)) {
      this.requeue({ blob, span })
      return false
    }
    this.sendRequest(blob, source, span, { manifest: false, ...range }, nowMs)
    return true
  }

  private sendRequest(
    blob: PartialBlob,
    source: Source,
    span: Span | undefined,
    range: Omit<FetchRange, "digest">,
    nowMs: number
  ): void {
    assert(source.dropped === undefined, "a dropped source must receive no requests")
    const id = ++this.lastId
    source.inFlight++
    // Move the source to the back, so that sources rotate even if the rate allows only one request.
    blob.sources.delete(source.peer)
    blob.sources.set(source.peer, source)
    this.pending.set(id, { blob, source, span, sentMs: nowMs })
    this.ports.request({ id, peer: source.peer, digest: blob.digest, ...range })
  }

  private forget(id: number, { source }: PendingRequest): void {
    assert(source.inFlight > 0, "a forgotten request must have been in flight")
    this.pending.delete(id)
    source.inFlight--
  }

  private end(blob: PartialBlob, nowMs: number): void {
    this.blobs.delete(blob.key)
    for (const [id, request] of this.pending) if (request.blob === blob) this.pending.delete(id)
    const [parts] = blob.reusableParts
    if (parts !== undefined) this.earlier.set(blob.key, { parts, atMs: nowMs })
  }
}

const describeFailure = ({ sources }: PartialBlob, stalled: boolean): string => {
  const details = [...sources.values()].map(
    ({ peer, dropped }) => `node ${peer} ${DROP_REASONS[dropped ?? "none"]}`
  )
  const reason = stalled ? "state transfer timed out" : "no peer can provide the snapshot"
  return `${reason}: ${details.join(", ")}`
}
const DROP_REASONS = {
  wrong: "sent data that does not match the digest",
  slow: "timed out",
  not_offered: "no longer offers the snapshot",
  none: "has not finished responding"
} as const
