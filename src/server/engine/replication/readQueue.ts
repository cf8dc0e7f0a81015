/**
 * The reads that are waiting for a state machine to advance.
 *
 * A read first waits for its index to be applied. If its query returns no result, it becomes a long
 * poll, which is retried after later indexes whenever the host has time.
 *
 * Invariant: retries rotate among the clients, so that one client cannot starve the others.
 */

import type { ParsedCallId } from "../types/batch.ts"

export interface PendingRead {
  /** The query runs once this index has been applied. */
  readonly index: number
  readonly call: ParsedCallId
  readonly query: unknown
  /** The client's account. */
  readonly client: string
}

/** One state machine's waiting reads. */
export class ReadQueue {
  /** Sorted by index. */
  private unstarted: Array<PendingRead> = []
  /** The long-poll reads, by client. The map's insertion order is the round-robin order. */
  private readonly retries = new Map<string, Array<PendingRead>>()
  /** No read in `retries` is due until an index above this one has been applied. */
  private idleTo = 0

  get size(): number {
    let size = this.unstarted.length
    for (const reads of this.retries.values()) size += reads.length
    return size
  }

  get fingerprint(): ReadonlyArray<unknown> {
    const all = [...this.unstarted, ...[...this.retries.values()].flat()]
    return all.map(({ index, call, query }) => [index, call, query])
  }

  /** Adds a read whose query has not run yet. */
  add(read: PendingRead): void {
    const at = this.unstarted.findLastIndex(({ index }) => index <= read.index)
    this.unstarted.splice(at + 1, 0, read)
  }

  /** Adds a read whose query returned no result. */
  addRetry(read: PendingRead): void {
    const { client } = read
    const reads = this.retries.get(client)
    if (reads === undefined) this.retries.set(client, [read])
    else reads.push(read)
  }

  /** Adds a read that is due to the retries, ahead of its client's long polls that are not due. */
  postpone(read: PendingRead, applied: number): void {
    const reads = this.retries.get(read.client) ?? []
    reads.splice(reads.findLastIndex(({ index }) => index <= applied) + 1, 0, read)
    this.retries.set(read.client, reads)
    this.idleTo = 0
  }

  /** Removes and returns an unstarted read whose index has been applied. */
  take(applied: number): PendingRead | undefined {
    return this.unstarted[0] !== undefined && this.unstarted[0].index <= applied
      ? this.unstarted.shift()
      : undefined
  }

  /** Returns true if some long-poll read may be due for a retry. */
  isDue(applied: number): boolean {
    return this.retries.size > 0 && this.idleTo < applied
  }

  /** Removes and returns the next long-poll read that is due, in round-robin order. */
  takeRetry(applied: number): PendingRead | undefined {
    for (const [client, reads] of this.retries) {
      if (reads[0]!.index > applied) continue
      const read = reads.shift()
      this.retries.delete(client)
      if (reads.length > 0) this.retries.set(client, reads)
      return read
    }
    this.idleTo = applied
    return undefined
  }

  /** Deletes the reads for which `isOver` returns true. */
  purge(isOver: (read: PendingRead) => boolean): void {
    this.unstarted = this.unstarted.filter((read) => !isOver(read))
    for (const [client, reads] of this.retries) {
      const remaining = reads.filter((read) => !isOver(read))
      if (remaining.length > 0) this.retries.set(client, remaining)
      else this.retries.delete(client)
    }
  }
}
