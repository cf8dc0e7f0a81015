/** A blob that is being fetched: its sources, and the chunks that have arrived. */

import { bytesEqual, hexOf } from "../../base/bytes.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { chunkDigest, chunkEnds, type Sha256 } from "../../state/blob.ts"

/** A peer that offers the blob. */
export interface Source {
  readonly peer: NodeId
  /** Requests without an answer. */
  asks: number
  /** Failures since the last good answer. */
  timeouts: number
  breaks: number
  notBeforeMs: number
  /** Why no more requests go to this peer. */
  dropped: "wrong" | "slow" | "not_offered" | undefined
}

export interface Parts {
  readonly list: Uint8Array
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
  parts: Parts | undefined
  /** When the last good part arrived. */
  progressMs: number
  /** Chunks that an earlier fetch had brought. */
  reused = 0
  /** The parts of the last fetch under this key. Some chunks may be the same. */
  private earlier: Parts | undefined
  /** The first chunk that was never requested. */
  private next = 0
  /** Spans whose request failed. */
  private readonly again: Array<Span> = []
  private left = 0

  constructor(
    key: string,
    wanted: { readonly digest: Uint8Array; readonly length: number },
    earlier: Parts | undefined,
    nowMs: number
  ) {
    this.key = key
    this.digest = wanted.digest
    this.length = wanted.length
    this.earlier = earlier
    this.progressMs = nowMs
  }

  /** A peer that sent wrong bytes stays out. One that ended its offer may offer the blob again. */
  offered(peers: ReadonlyArray<NodeId>): void {
    for (const peer of peers) {
      const before = this.sources.get(peer)
      if (before !== undefined && (before.dropped === undefined || before.dropped === "wrong"))
        continue
      const fresh = { asks: 0, timeouts: 0, breaks: 0, notBeforeMs: 0, dropped: undefined }
      this.sources.set(peer, { peer, ...fresh })
    }
  }

  /** The parts that the next fetch may reuse. */
  get kept(): ReadonlyArray<Parts> {
    return [this.parts, this.earlier].filter((parts) => parts !== undefined)
  }

  get isComplete(): boolean {
    return this.parts !== undefined && this.left === 0
  }

  /** @param list has the right digest. Returns false when it does not fit the blob's length. */
  begin(list: Uint8Array, chunkBytesMax: number): boolean {
    const ends = chunkEnds(list, this.length, chunkBytesMax)
    if (ends === undefined) return false
    this.left = ends.length
    const arrived = new Uint8Array(this.left)
    this.parts = { list: list.slice(), ends, bytes: new Uint8Array(this.length), arrived }
    this.reuse(this.parts)
    return true
  }

  /** Returns false when a chunk does not have the digest that the list names. */
  accept(span: Span, bytes: Uint8Array, hash: Sha256): boolean {
    const parts = this.parts!
    const { offset, length } = this.rangeOf(span)
    if (bytes.length !== length) return false
    for (let chunk = span.first; chunk < span.end; chunk++) {
      const part = bytes.subarray(startOf(parts, chunk) - offset, parts.ends[chunk]! - offset)
      if (!bytesEqual(hash(part), chunkDigest(parts.list, chunk))) return false
    }
    this.put(span, bytes)
    return true
  }

  /** The next chunks to request: neighbours, with at most `bytesMax` together. */
  take(bytesMax: number): Span | undefined {
    const again = this.again.pop()
    if (again !== undefined) return again
    const { arrived, ends } = this.parts!
    while (arrived[this.next] === 1) this.next++
    const first = this.next
    const most = startOf(this.parts!, first) + bytesMax
    while (arrived[this.next] === 0 && ends[this.next]! <= most) this.next++
    return first < this.next ? { first, end: this.next } : undefined
  }

  /** The request for these chunks has failed. */
  putBack(span: Span): void {
    this.again.push(span)
  }

  rangeOf({ first, end }: Span): { readonly offset: number; readonly length: number } {
    const offset = startOf(this.parts!, first)
    return { offset, length: this.parts!.ends[end - 1]! - offset }
  }

  private put({ first, end }: Span, bytes: Uint8Array): void {
    const parts = this.parts!
    parts.bytes.set(bytes, startOf(parts, first))
    parts.arrived.fill(1, first, end)
    this.left -= end - first
  }

  /** Copies the chunks that the last fetch has in common with this one. */
  private reuse({ list, arrived }: Parts): void {
    const { earlier } = this
    this.earlier = undefined
    if (earlier === undefined) return
    const had = new Map<string, number>()
    for (const [chunk, isArrived] of earlier.arrived.entries()) {
      if (isArrived === 1) had.set(hexOf(chunkDigest(earlier.list, chunk)), chunk)
    }
    for (const chunk of arrived.keys()) {
      const at = had.get(hexOf(chunkDigest(list, chunk)))
      if (at === undefined) continue
      const bytes = earlier.bytes.subarray(startOf(earlier, at), earlier.ends[at])
      this.put({ first: chunk, end: chunk + 1 }, bytes)
      this.reused++
    }
  }
}

const startOf = ({ ends }: Parts, chunk: number): number => (chunk === 0 ? 0 : ends[chunk - 1]!)
