/**
 * Allocators that avoid creating an `ArrayBuffer` for every array. Creating one costs far more than
 * filling it, and V8 starts a full garbage collection after every 64 MiB of them.
 */

/** V8 allocates a typed array of up to this size on its heap, which takes only 40 ns. */
export const HEAP_BYTES_MAX = 64
/** The size from which an array is worth borrowing or pooling. */
export const LARGE_BYTES_MIN = 4_096

const SLAB_BYTES = 8_192
/** The size of the largest array that is carved out of a slab. */
export const SLAB_SHARE_MAX = 1_024

/**
 * Carves small arrays out of a shared buffer. The buffer stays in memory while any of its arrays is
 * reachable, so short-lived arrays should not share a slab with long-lived arrays.
 */
export class Slab {
  private buffer = new ArrayBuffer(0)
  private used = SLAB_BYTES

  /** Returns a zero-filled array. */
  allocate(length: number): Uint8Array {
    if (length === 0 || length > SLAB_SHARE_MAX) return new Uint8Array(length)
    if (this.used + length > SLAB_BYTES) {
      this.buffer = new ArrayBuffer(SLAB_BYTES)
      this.used = 0
    }
    this.used += length
    return new Uint8Array(this.buffer, this.used - length, length)
  }
}

const POOL_BYTES_MAX = 4 * 2 ** 20
const POOL_BUFFERS_MAX = 32
/** The process's released buffers, oldest first. */
const pool: Array<ArrayBufferLike> = []
let pooledBytes = 0

/**
 * Returns an array with arbitrary contents, whose buffer is at most twice its size. The caller may
 * keep the array, or pass it to {@link releaseBytes} once.
 */
export const acquireBytes = (length: number): Uint8Array => {
  if (length < LARGE_BYTES_MIN) return new Uint8Array(length)
  const at = pool.findLastIndex(
    ({ byteLength }) => byteLength >= length && byteLength <= 2 * length
  )
  return at < 0 ? new Uint8Array(length) : new Uint8Array(removeFromPool(at), 0, length)
}

/** Makes a result of {@link acquireBytes} available for reuse. No view of it may be used again. */
export const releaseBytes = (bytes: Uint8Array): void => {
  if (bytes.length < LARGE_BYTES_MIN) return
  pool.push(bytes.buffer)
  pooledBytes += bytes.buffer.byteLength
  while (pooledBytes > POOL_BYTES_MAX || pool.length > POOL_BUFFERS_MAX) removeFromPool(0)
}

const removeFromPool = (at: number): ArrayBufferLike => {
  const buffer = pool.splice(at, 1)[0]!
  pooledBytes -= buffer.byteLength
  return buffer
}
