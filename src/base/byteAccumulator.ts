import { NO_BYTES } from "./bytes.ts"

/** Joins bytes that arrive in parts. A sender cannot make it take much memory with few bytes. */
export class ByteAccumulator {
  length = 0
  private bytes = NO_BYTES
  private readonly growth: number

  /** @param growth it takes at most so many times the memory of the bytes that have arrived */
  constructor(growth = 2) {
    this.growth = growth
  }

  /** Bytes of memory that it takes. */
  get capacity(): number {
    return this.bytes.length
  }

  /** @param bytesMax most bytes that all parts have together */
  add(part: Uint8Array, bytesMax: number): void {
    const length = this.length + part.length
    if (length > this.bytes.length) {
      const grown = new Uint8Array(Math.min(bytesMax, this.growth * length))
      grown.set(this.bytes.subarray(0, this.length))
      this.bytes = grown
    }
    this.bytes.set(part, this.length)
    this.length = length
  }

  /** Returns the joined bytes, which belong to the caller, and starts again. */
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
