/** The state of one download: its sources, and the chunks that have been verified so far. */

import { assert } from "../../base/assert.ts"
import { bytesEqual, toHex } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { sha256 } from "../../base/sha256.ts"
import { getChunkDigest, parseChunkEnds } from "../../state/blob.ts"

/** A peer that offers the blob. */
export interface Source {
  readonly peer: NodeId
  /** The number of requests in flight. */
  inFlight: number
  /** The numbers of timeouts and connection failures since the last valid reply. */
  timeouts: number
  disconnects: number
  notBeforeMs: number
  /** The reason why this peer receives no more requests, if it has been dropped. */
  dropped: "wrong" | "slow" | "not_offered" | undefined
}

export interface BlobParts {
  readonly manifest: Uint8Array
  /** The end offset of each chunk. */
  readonly ends: ReadonlyArray<number>
  readonly bytes: Uint8Array
  /** One byte per chunk: 1 when the chunk has arrived. */
  readonly arrived: Uint8Array
}

/** A run of chunks that is requested together, from `first` up to but excluding `end`. */
export interface Span {
  readonly first: number
  readonly end: number
}

export class PartialBlob {
  readonly key: string
  readonly digest: Uint8Array
  readonly length: number
  readonly sources = new Map<NodeId, Source>()
  parts: BlobParts | undefined
  /** When valid data last arrived. */
  progressMs: number
  /** The number of chunks that were copied from the previous fetch. */
  reused = 0
  /**
   * The previous fetch under this key, which is kept until the manifest shows what can be reused.
   */
  private earlier: BlobParts | undefined
  /** The first chunk that was never requested. */
  private next = 0
  /** The spans whose requests failed. */
  private readonly retries: Array<Span> = []
  private missingChunks = 0

  constructor(
    key: string,
    target: { readonly digest: Uint8Array; readonly length: number },
    earlier: BlobParts | undefined,
    nowMs: number
  ) {
    this.key = key
    this.digest = target.digest
    this.length = target.length
    this.earlier = earlier
    this.progressMs = nowMs
  }

  /** Adds sources, and reinstates those that were dropped, unless they sent invalid data. */
  addSources(peers: ReadonlyArray<NodeId>): void {
    for (const peer of peers) {
      const existing = this.sources.get(peer)
      if (
        existing !== undefined &&
        (existing.dropped === undefined || existing.dropped === "wrong")
      )
        continue
      const fresh = { inFlight: 0, timeouts: 0, disconnects: 0, notBeforeMs: 0, dropped: undefined }
      this.sources.set(peer, { peer, ...fresh })
    }
  }

  /** The parts that the next fetch may reuse. */
  get reusableParts(): ReadonlyArray<BlobParts> {
    return [this.parts, this.earlier].filter((parts) => parts !== undefined)
  }

  private get allocated(): BlobParts {
    assert(this.parts !== undefined, "chunks must be fetched only after the manifest")
    return this.parts
  }

  get isComplete(): boolean {
    return this.parts !== undefined && this.missingChunks === 0
  }

  /** Allocates the blob from a verified manifest. Returns false if it does not match `length`. */
  begin(manifest: Uint8Array, chunkBytesMax: number): boolean {
    assert(this.parts === undefined, "a blob must be allocated only once")
    const ends = parseChunkEnds(manifest, this.length, chunkBytesMax)
    if (ends === undefined) return false
    this.missingChunks = ends.length
    const arrived = new Uint8Array(this.missingChunks)
    this.parts = { manifest: manifest.slice(), ends, bytes: new Uint8Array(this.length), arrived }
    this.reuse(this.parts)
    return true
  }

  /** Verifies and stores a span. Returns false if the bytes do not match the manifest. */
  accept(span: Span, bytes: Uint8Array): boolean {
    const parts = this.allocated
    const { offset, length } = this.toByteRange(span)
    if (bytes.length !== length) return false
    for (let chunk = span.first; chunk < span.end; chunk++) {
      const part = bytes.subarray(getChunkStart(parts, chunk) - offset, parts.ends[chunk]! - offset)
      if (!bytesEqual(sha256(part), getChunkDigest(parts.manifest, chunk))) return false
    }
    this.put(span, bytes)
    return true
  }

  /** Returns the next span to request: a retry, or adjacent missing chunks of up to `bytesMax`. */
  take(bytesMax: number): Span | undefined {
    const retry = this.retries.pop()
    if (retry !== undefined) return retry
    const { arrived, ends } = this.allocated
    while (arrived[this.next] === 1) this.next++
    const first = this.next
    const endOffsetMax = getChunkStart(this.allocated, first) + bytesMax
    while (arrived[this.next] === 0 && ends[this.next]! <= endOffsetMax) this.next++
    return first < this.next ? { first, end: this.next } : undefined
  }

  /** Schedules a span to be requested again. */
  requeue(span: Span): void {
    this.retries.push(span)
  }

  toByteRange({ first, end }: Span): { readonly offset: number; readonly length: number } {
    const offset = getChunkStart(this.allocated, first)
    return { offset, length: this.allocated.ends[end - 1]! - offset }
  }

  private put({ first, end }: Span, bytes: Uint8Array): void {
    const parts = this.allocated
    assert(parts.arrived[first] === 0, "a span must be stored only once")
    parts.bytes.set(bytes, getChunkStart(parts, first))
    parts.arrived.fill(1, first, end)
    this.missingChunks -= end - first
  }

  /** Copies the chunks that this blob shares with the previous fetch. */
  private reuse({ manifest, arrived }: BlobParts): void {
    const { earlier } = this
    this.earlier = undefined
    if (earlier === undefined) return
    const chunkByDigest = new Map<string, number>()
    for (const [chunk, isArrived] of earlier.arrived.entries()) {
      if (isArrived === 1) chunkByDigest.set(toHex(getChunkDigest(earlier.manifest, chunk)), chunk)
    }
    for (const chunk of arrived.keys()) {
      const earlierChunk = chunkByDigest.get(toHex(getChunkDigest(manifest, chunk)))
      if (earlierChunk === undefined) continue
      const bytes = earlier.bytes.subarray(
        getChunkStart(earlier, earlierChunk),
        earlier.ends[earlierChunk]
      )
      const span = { first: chunk, end: chunk + 1 }
      // A Byzantine member's manifest can list a true digest with a false length.
      if (bytes.length !== this.toByteRange(span).length) continue
      this.put(span, bytes)
      this.reused++
    }
  }
}

const getChunkStart = ({ ends }: BlobParts, chunk: number): number =>
  chunk === 0 ? 0 : ends[chunk - 1]!
