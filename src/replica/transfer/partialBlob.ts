/** A blob that is being fetched: its sources, and the chunks that have arrived. */

import { bytesEqual, toHex } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { getChunkDigest, parseChunkEnds, type Sha256 } from "../../state/blob.ts"

/** A peer that offers the blob. */
export interface Source {
  readonly peer: NodeId
  /** Requests without an answer. */
  inFlight: number
  /** Failures since the last good answer. */
  timeouts: number
  disconnects: number
  notBeforeMs: number
  /** Why no more requests go to this peer. */
  dropped: "wrong" | "slow" | "not_offered" | undefined
}

export interface BlobParts {
  readonly manifest: Uint8Array
  /** The end of each chunk. */
  readonly ends: ReadonlyArray<number>
  readonly bytes: Uint8Array
  /** One byte per chunk: 1 when the chunk has arrived. */
  readonly arrived: Uint8Array
}

/** Chunks that are asked for at once: those from `first` to the one before `end`. */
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
  /** When the last good part arrived. */
  progressMs: number
  /** Chunks that an earlier fetch had brought. */
  reused = 0
  /** The parts of the last fetch under this key. Some chunks may be the same. */
  private earlier: BlobParts | undefined
  /** The first chunk that was never requested. */
  private next = 0
  /** Spans whose request failed. */
  private readonly retries: Array<Span> = []
  private left = 0

  constructor(
    key: string,
    wanted: { readonly digest: Uint8Array; readonly length: number },
    earlier: BlobParts | undefined,
    nowMs: number
  ) {
    this.key = key
    this.digest = wanted.digest
    this.length = wanted.length
    this.earlier = earlier
    this.progressMs = nowMs
  }

  /** A peer that sent wrong bytes stays out. One that ended its offer may offer the blob again. */
  addSources(peers: ReadonlyArray<NodeId>): void {
    for (const peer of peers) {
      const before = this.sources.get(peer)
      if (before !== undefined && (before.dropped === undefined || before.dropped === "wrong"))
        continue
      const fresh = { inFlight: 0, timeouts: 0, disconnects: 0, notBeforeMs: 0, dropped: undefined }
      this.sources.set(peer, { peer, ...fresh })
    }
  }

  /** The parts that the next fetch may reuse. */
  get reusableParts(): ReadonlyArray<BlobParts> {
    return [this.parts, this.earlier].filter((parts) => parts !== undefined)
  }

  get isComplete(): boolean {
    return this.parts !== undefined && this.left === 0
  }

  /** @param list has the right digest. Returns false when it does not fit the blob's length. */
  begin(list: Uint8Array, chunkBytesMax: number): boolean {
    const ends = parseChunkEnds(list, this.length, chunkBytesMax)
    if (ends === undefined) return false
    this.left = ends.length
    const arrived = new Uint8Array(this.left)
    this.parts = { manifest: list.slice(), ends, bytes: new Uint8Array(this.length), arrived }
    this.reuse(this.parts)
    return true
  }

  /** Returns false when a chunk does not have the digest that the list names. */
  accept(span: Span, bytes: Uint8Array, hash: Sha256): boolean {
    const parts = this.parts!
    const { offset, length } = this.toByteRange(span)
    if (bytes.length !== length) return false
    for (let chunk = span.first; chunk < span.end; chunk++) {
      const part = bytes.subarray(getChunkStart(parts, chunk) - offset, parts.ends[chunk]! - offset)
      if (!bytesEqual(hash(part), getChunkDigest(parts.manifest, chunk))) return false
    }
    this.put(span, bytes)
    return true
  }

  /** The next chunks to request: neighbours, with at most `bytesMax` together. */
  take(bytesMax: number): Span | undefined {
    const again = this.retries.pop()
    if (again !== undefined) return again
    const { arrived, ends } = this.parts!
    while (arrived[this.next] === 1) this.next++
    const first = this.next
    const most = getChunkStart(this.parts!, first) + bytesMax
    while (arrived[this.next] === 0 && ends[this.next]! <= most) this.next++
    return first < this.next ? { first, end: this.next } : undefined
  }

  /** The request for these chunks has failed. */
  requeue(span: Span): void {
    this.retries.push(span)
  }

  toByteRange({ first, end }: Span): { readonly offset: number; readonly length: number } {
    const offset = getChunkStart(this.parts!, first)
    return { offset, length: this.parts!.ends[end - 1]! - offset }
  }

  private put({ first, end }: Span, bytes: Uint8Array): void {
    const parts = this.parts!
    parts.bytes.set(bytes, getChunkStart(parts, first))
    parts.arrived.fill(1, first, end)
    this.left -= end - first
  }

  /** Copies the chunks that the last fetch has in common with this one. */
  private reuse({ manifest, arrived }: BlobParts): void {
    const { earlier } = this
    this.earlier = undefined
    if (earlier === undefined) return
    const had = new Map<string, number>()
    for (const [chunk, isArrived] of earlier.arrived.entries()) {
      if (isArrived === 1) had.set(toHex(getChunkDigest(earlier.manifest, chunk)), chunk)
    }
    for (const chunk of arrived.keys()) {
      const at = had.get(toHex(getChunkDigest(manifest, chunk)))
      if (at === undefined) continue
      const bytes = earlier.bytes.subarray(getChunkStart(earlier, at), earlier.ends[at])
      this.put({ first: chunk, end: chunk + 1 }, bytes)
      this.reused++
    }
  }
}

const getChunkStart = ({ ends }: BlobParts, chunk: number): number =>
  chunk === 0 ? 0 : ends[chunk - 1]!
