import { acquireBytes, releaseBytes } from "./buffers.ts"
import { NO_BYTES } from "./bytes.ts"

/**
 * Reassembles a message that arrives in parts. Memory grows with the bytes received rather than
 * with the announced length, so an attacker cannot force a large allocation with a short message.
 */
export class ByteAccumulator {
  length = 0
  private bytes = NO_BYTES
  private readonly growth: number
  private readonly isPooled: boolean

  /**
   * @param growth the maximum ratio of capacity to received bytes
   * @param isPooled takes memory from {@link acquireBytes}, so that the caller can release a result
   */
  constructor(growth = 2, isPooled = false) {
    this.growth = growth
    this.isPooled = isPooled
  }

  /** The number of bytes allocated. */
  get capacity(): number {
    return this.bytes.length
  }

  /** @param bytesMax an upper bound on the total length of all parts */
  add(part: Uint8Array, bytesMax: number): void {
    const length = this.length + part.length
    if (length > this.bytes.length) {
      const capacity = Math.min(bytesMax, this.growth * length)
      const grown = this.isPooled ? acquireBytes(capacity) : new Uint8Array(capacity)
      if (this.length > 0) grown.set(this.bytes.subarray(0, this.length))
      if (this.isPooled) releaseBytes(this.bytes)
      this.bytes = grown
    }
    this.bytes.set(part, this.length)
    this.length = length
  }

  /** Returns the accumulated bytes, which the caller then owns, and resets the accumulator. */
  take(): Uint8Array {
    const { bytes, length } = this
    this.clear()
    return length === bytes.length ? bytes : bytes.slice(0, length)
  }

  clear(): void {
    this.bytes = NO_BYTES
    this.length = 0
  }
}
