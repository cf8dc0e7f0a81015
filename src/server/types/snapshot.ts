import { joinPieces } from "../../base/bytes.ts"
import type { Blob, BlobLists } from "../../state/blob.ts"
import { NotPlain, type Part, piecesOf } from "../../state/stateCodec.ts"

/**
 * An application's state after `index`, for the log, and for nodes that lag too far to replay it.
 * It is encoded when somebody needs the bytes.
 */
export class Snapshot implements Blob {
  readonly index: number
  private parts: ReadonlyArray<Part>
  private readonly lists: BlobLists
  /** Encodes and hashes the state, a little in each step. */
  private readonly work: Generator<number, void>
  private chunks: Uint8Array | undefined
  private listDigest: Uint8Array | undefined
  /** Where each piece ends. */
  private readonly ends: Array<number> = []

  /** @param parts see `capture` in src/state/stateCodec.ts */
  constructor(index: number, parts: ReadonlyArray<Part>, lists: BlobLists) {
    this.index = index
    this.parts = parts
    this.lists = lists
    this.work = this.working()
  }

  /** Encodes one piece after the other. @throws NotPlain */
  encode(): Generator<Uint8Array, void> {
    return piecesOf(this.parts)
  }
  /** All in one copy. */
  get bytes(): Uint8Array {
    return joinPieces([...this.encode()])
  }

  /**
   * Works on what a {@link Blob} needs, for about so many bytes. What the last snapshot had in
   * common costs nothing.
   */
  prepare(bytes: number): void {
    for (let left = bytes; left > 0 && this.chunks === undefined; ) {
      const { done, value } = this.work.next()
      if (done === true && this.chunks === undefined)
        throw new NotPlain("the state is no plain data")
      left -= value ?? 0
    }
  }
  /** Otherwise whoever needs the digest waits for the rest. */
  get isReady(): boolean {
    return this.chunks !== undefined
  }

  private *working(): Generator<number, void> {
    const pieces: Array<Uint8Array> = []
    let length = 0
    for (const piece of this.encode()) {
      pieces.push(piece)
      this.ends.push((length += piece.length))
      yield this.lists.knows(piece) ? 0 : piece.length
    }
    // Most of them are pages of tables, which the snapshots before and after this one share.
    this.parts = pieces
    this.chunks = yield* this.lists.steps(pieces)
  }

  /** The length and the SHA-256 of each chunk. `digest` is the SHA-256 of this list. */
  get list(): Uint8Array {
    this.prepare(Number.POSITIVE_INFINITY)
    return this.chunks!
  }
  /** 32 bytes, the same on every node that has applied the same indexes. */
  get digest(): Uint8Array {
    return (this.listDigest ??= this.lists.hash(this.list))
  }
  get length(): number {
    this.prepare(Number.POSITIVE_INFINITY)
    return this.ends.at(-1)!
  }

  slice(offset: number, length: number): Uint8Array {
    this.prepare(Number.POSITIVE_INFINITY)
    const found: Array<Uint8Array> = []
    let at = firstAbove(this.ends, offset)
    for (let left = length; left > 0 && at < this.ends.length; at++) {
      const piece = this.parts[at] as Uint8Array
      const from = found.length === 0 ? piece.length - (this.ends[at]! - offset) : 0
      found.push(piece.subarray(from, from + left))
      left -= found.at(-1)!.length
    }
    return found.length === 1 ? found[0]! : joinPieces(found)
  }
}

/** The first place whose number is above `value`. */
const firstAbove = (numbers: ReadonlyArray<number>, value: number): number => {
  let [low, high] = [0, numbers.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (numbers[middle]! <= value) low = middle + 1
    else high = middle
  }
  return low
}

/** Names the state of another node. */
export interface FetchedState {
  readonly index: number
  readonly digest: Uint8Array
  readonly length: number
}
