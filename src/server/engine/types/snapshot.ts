import { concatAll } from "../../../base/bytes.ts"
import type { Blob, ManifestBuilder } from "../../../state/blob.ts"
import {
  type CapturedPart,
  encodeCaptured,
  NotSerializableError
} from "../../../state/stateCodec.ts"

/**
 * A snapshot of a state machine's state, for checkpoints and for state transfer to lagging nodes.
 * It is encoded lazily, so reading `bytes`, `digest` or `length` can block for a large state.
 */
export class Snapshot implements Blob {
  /** The last index that the snapshot includes. */
  readonly index: number
  private parts: ReadonlyArray<CapturedPart>
  private readonly manifestBuilder: ManifestBuilder
  /** Encodes and hashes the state incrementally, yielding the bytes processed by each step. */
  private readonly work: Generator<number, void>
  private cachedManifest: Uint8Array | undefined
  private cachedDigest: Uint8Array | undefined
  /** The end offset of each encoded piece. */
  private readonly ends: Array<number> = []

  /** @param parts the result of `captureState` */
  constructor(index: number, parts: ReadonlyArray<CapturedPart>, manifestBuilder: ManifestBuilder) {
    this.index = index
    this.parts = parts
    this.manifestBuilder = manifestBuilder
    this.work = this.prepareSteps()
  }

  /**
   * Yields the encoded state in pieces.
   *
   * @throws NotSerializableError if the state is not plain data
   */
  encode(): Generator<Uint8Array, void> {
    return encodeCaptured(this.parts)
  }
  /** The encoded state. Each access copies it into a new array. */
  get bytes(): Uint8Array {
    return concatAll([...this.encode()])
  }

  /**
   * Continues to encode and hash the state, for about `bytes` bytes of work. Parts that have not
   * changed since the previous snapshot do not count.
   */
  prepare(bytes: number): void {
    for (let left = bytes; left > 0 && this.cachedManifest === undefined;) {
      const { done, value } = this.work.next()
      if (done === true && this.cachedManifest === undefined)
        throw new NotSerializableError("state is not serializable")
      left -= value ?? 0
    }
  }
  /** Whether encoding and hashing are complete, so that reading `digest` does not block. */
  get isReady(): boolean {
    return this.cachedManifest !== undefined
  }

  private *prepareSteps(): Generator<number, void> {
    const pieces: Array<Uint8Array> = []
    let length = 0
    for (const piece of this.encode()) {
      pieces.push(piece)
      this.ends.push((length += piece.length))
      yield this.manifestBuilder.hasPiece(piece) ? 0 : piece.length
    }
    // Most pieces are table pages that neighboring snapshots share, so retaining them is cheap.
    this.parts = pieces
    this.cachedManifest = yield* this.manifestBuilder.buildSteps(pieces)
  }

  /** The length and SHA-256 digest of each chunk. `digest` is the SHA-256 digest of this list. */
  get manifest(): Uint8Array {
    this.prepare(Number.POSITIVE_INFINITY)
    return this.cachedManifest!
  }
  /** The snapshot's digest (32 bytes), which is the same on every node that has applied `index`. */
  get digest(): Uint8Array {
    return (this.cachedDigest ??= this.manifestBuilder.hash(this.manifest))
  }
  /** The size of the encoded state, in bytes. */
  get length(): number {
    this.prepare(Number.POSITIVE_INFINITY)
    return this.ends.at(-1)!
  }

  /**
   * Returns `length` bytes of the encoded state from `offset`, or fewer if the state ends first.
   */
  slice(offset: number, length: number): Uint8Array {
    this.prepare(Number.POSITIVE_INFINITY)
    const found: Array<Uint8Array> = []
    let at = upperBound(this.ends, offset)
    for (let left = length; left > 0 && at < this.ends.length; at++) {
      const piece = this.parts[at] as Uint8Array
      const from = found.length === 0 ? piece.length - (this.ends[at]! - offset) : 0
      found.push(piece.subarray(from, from + left))
      left -= found.at(-1)!.length
    }
    return found.length === 1 ? found[0]! : concatAll(found)
  }
}

/** Returns the position of the first element of a sorted array that is greater than `value`. */
const upperBound = (numbers: ReadonlyArray<number>, value: number): number => {
  let [low, high] = [0, numbers.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (numbers[middle]! <= value) low = middle + 1
    else high = middle
  }
  return low
}

/** Identifies a snapshot of a state machine, so that another node can `fetch` and verify it. */
export interface SnapshotMetadata {
  /** The last index that the snapshot includes. */
  readonly index: number
  /** The snapshot's digest (32 bytes), which is the same on every node that has applied `index`. */
  readonly digest: Uint8Array
  /** The size of the encoded snapshot, in bytes. */
  readonly length: number
}

/** A snapshot to fetch. Only that of a checkpoint has a position, which may be empty. */
export interface WantedSnapshot extends SnapshotMetadata {
  readonly position?: Uint8Array
}
