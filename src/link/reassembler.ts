/**
 * Reassembly of envelopes that are too large for one frame. A sender transmits all fragments of one
 * envelope before it starts the next, and each fragment states how many bytes remain, so one buffer
 * per channel is sufficient.
 *
 * Invariants:
 * - All fragments of an envelope agree on its total size, which is within the caller's limit.
 * - The allocated memory is proportional to the bytes received, not to the size that a peer claims.
 * - Every fragment is copied, because the transport reuses its memory.
 */
import { ByteAccumulator } from "../base/byteAccumulator.ts"

/** Joins the fragments of one large envelope. */
export class Reassembler {
  /**
   * Allocates at most 16 times the bytes that have arrived. A correct peer's first fragment is
   * large enough for the whole envelope to be allocated at once, whereas a tiny fragment cannot
   * force a large allocation.
   */
  private readonly bytes = new ByteAccumulator(16)
  /** The number of bytes that have yet to arrive. */
  private left = 0

  /** The allocated memory, in bytes. */
  get size(): number {
    return this.bytes.capacity
  }

  /** Adds a fragment. Returns the envelope if it is complete, or a description of a violation. */
  take(part: Uint8Array, left: number, bytesMax: number): Uint8Array | string | undefined {
    const expectedTotal = this.bytes.length + this.left
    const total = this.bytes.length + part.length + left
    if (total > bytesMax) return `envelope is too large: ${total} bytes (limit: ${bytesMax})`
    if (this.left > 0 && total !== expectedTotal) {
      return `inconsistent fragment: ${left} bytes remain (expected ${this.left - part.length})`
    }
    this.bytes.add(part, total)
    this.left = left
    return left > 0 ? undefined : this.bytes.take()
  }

  clear(): void {
    this.bytes.clear()
    this.left = 0
  }
}
