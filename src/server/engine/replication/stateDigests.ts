/**
 * Periodic digests of a state machine's state, which replicas compare to detect divergence.
 *
 * A *digest checkpoint* is an index after which the node hashes its state. Checkpoints are spaced
 * in proportion to the size of the state, so the amortized cost per index is constant. The spacing
 * is a power of two, so replicas share checkpoints even if they estimate the size differently.
 *
 * Invariants:
 * - Equal states have equal digests, regardless of the order of object keys and the layout of table
 *   pages. Cached replies are not hashed, so an upgrade may add a field to a result.
 * - At most one digest is in progress, and one step hashes a bounded number of bytes.
 */

import { assert } from "../../../base/assert.ts"
import { DIGEST_BYTES, type Sha256 } from "../../../state/blob.ts"
import { type CapturedPart, captureState, encodeCaptured } from "../../../state/stateCodec.ts"

/**
 * The digest of a state machine's state at a checkpoint, as passed to the `onStateDigest` hook.
 * Replicas compare digests to detect divergence.
 */
export interface StateDigest {
  /** The last index that was applied before the state was hashed. */
  readonly index: number
  /** The hash of the state. */
  readonly digest: Uint8Array
}

/** The smallest distance between two checkpoints, in indexes. */
const INTERVAL_MIN = 32
/** The maximum number of bytes that are hashed per index, amortized. */
const BYTES_PER_INDEX = 512
/** The encoded state is hashed in blocks of this size, wherever its pieces end. */
const BLOCK_BYTES = 16_384

export class StateHasher {
  private readonly hash: Sha256
  private interval = INTERVAL_MIN
  private hashing: Generator<number, StateDigest> | undefined

  constructor(hash: Sha256) {
    this.hash = hash
  }

  get isHashing(): boolean {
    return this.hashing !== undefined
  }

  isDue(index: number): boolean {
    return index % this.interval === 0 && !this.isHashing
  }

  /**
   * Captures the state. Tables are copied on write and encoded later, by {@link advance}.
   *
   * @throws NotSerializableError if the state is not plain data
   */
  begin(index: number, state: unknown): void {
    assert(!this.isHashing, "only one digest may be in progress")
    this.hashing = this.steps(index, captureState(state, { sortKeys: true }))
  }

  /** Hashes about this many bytes, and returns the digest if that completes it. */
  advance(bytes: number): StateDigest | undefined {
    for (let left = bytes; left > 0 && this.hashing !== undefined;) {
      const { done, value } = this.hashing.next()
      if (done === true) {
        this.hashing = undefined
        return value
      }
      left -= value
    }
    return undefined
  }

  private *steps(
    index: number,
    parts: ReadonlyArray<CapturedPart>
  ): Generator<number, StateDigest> {
    // Each block is hashed together with the previous digest, which precedes it in this array.
    const chained = new Uint8Array(DIGEST_BYTES + BLOCK_BYTES)
    const block = chained.subarray(DIGEST_BYTES)
    let length = 0
    for (const piece of encodeCaptured(parts)) {
      for (let at = 0; at < piece.length;) {
        const filled = length % BLOCK_BYTES
        const slice = piece.subarray(at, at + BLOCK_BYTES - filled)
        block.set(slice, filled)
        at += slice.length
        length += slice.length
        if (length % BLOCK_BYTES === 0) chained.set(this.hash(chained))
        yield slice.length
      }
    }
    this.interval = INTERVAL_MIN
    while (this.interval * BYTES_PER_INDEX < length) this.interval *= 2
    return { index, digest: this.hash(chained.subarray(0, DIGEST_BYTES + (length % BLOCK_BYTES))) }
  }
}
