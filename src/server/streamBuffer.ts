import { assert } from "../base/assert.ts"

/** The maximum size of a stream's unacknowledged items. At the limit, the handler is paused. */
export const STREAM_BYTES_MAX = 262_144

/** How long a poll waits for the next item before it returns and the client polls again. */
export const STREAM_WAIT_MS = 1_000

/** The time after which a node ends a stream that its client has stopped reading. */
export const STREAM_IDLE_MS_MAX = 30_000
assert(STREAM_IDLE_MS_MAX >= 10 * STREAM_WAIT_MS, "a stream must outlast several empty polls")

/**
 * The fixed overhead that is added to each item's encoded size when checking the size limits of a
 * buffer or a response.
 */
export const ITEM_OVERHEAD_BYTES = 16

/**
 * Retains a stream's unacknowledged items, which are numbered from 1. A reader that retries a call
 * receives the same items again, so lost calls and replies never drop or duplicate an item.
 */
export class StreamBuffer {
  private readonly bytesMax: number
  private readonly items: Array<Uint8Array> = []
  /** The number of the last item that the reader has acknowledged. */
  private received = 0
  /** The size of the items. */
  bytes = 0

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  get size(): number {
    return this.items.length
  }

  /** Whether the producer must wait. The last item that was added may have exceeded the limit. */
  get isFull(): boolean {
    return this.bytes >= this.bytesMax
  }

  add(item: Uint8Array): void {
    assert(!this.isFull, "stream buffer is full")
    this.items.push(item)
    this.bytes += item.length + ITEM_OVERHEAD_BYTES
  }

  /**
   * Deletes the items up to `received`. A stale acknowledgment, from a call that the reader has
   * abandoned, has no effect. Returns false if item `received` has not been produced yet.
   */
  acknowledge(received: number): boolean {
    const count = received - this.received
    if (count > this.items.length) return false
    if (count <= 0) return true
    for (const item of this.items.splice(0, count)) this.bytes -= item.length + ITEM_OVERHEAD_BYTES
    this.received = received
    return true
  }

  /** Returns as many unacknowledged items as fit in the limit, and at least one if any exist. */
  next(): ReadonlyArray<Uint8Array> {
    let bytes = 0
    const end = this.items.findIndex((item, i) => {
      bytes += item.length + ITEM_OVERHEAD_BYTES
      return i > 0 && bytes > this.bytesMax
    })
    return end === -1 ? this.items.slice() : this.items.slice(0, end)
  }
}
