import { assert } from "../../../base/assert.ts"

/** A buffered message, filed under the `name` and `index` that it is waiting for. */
export interface BufferedMessage<T> {
  /** The lane of the awaited instance, or the digest of the awaited parent message. */
  readonly name: string
  readonly index: number
  /** The member whose quota the message counts against, as its position in the list of members. */
  readonly rank: number
  readonly bytes: number
  readonly message: T
  /** When a sweep first found the message, and whether its long wait has been reported. */
  sinceMs?: number
  isReported?: true
}

interface MemberQuota<T> {
  /** In arrival order. */
  readonly entries: Set<BufferedMessage<T>>
  bytes: number
}

const UNUSED = { entries: new Set<never>(), bytes: 0 } as const

/**
 * Buffers messages that cannot be processed yet. An early vote waits for its instance to open, and
 * an orphan waits for a parent. Each member has its own quota, so a Byzantine member cannot
 * displace the messages of correct members.
 */
export class MessageBuffer<T> {
  private readonly waiting = new Map<string, Map<number, Array<BufferedMessage<T>>>>()
  /** By rank. A quota is created on first use, because most buffers are never used. */
  private readonly quotas: Array<MemberQuota<T>> = []
  private readonly countMax: number
  private readonly bytesMax: number

  /** `countMax` and `bytesMax` define each member's quota. */
  constructor(countMax: number, bytesMax: number) {
    this.countMax = countMax
    this.bytesMax = bytesMax
  }

  get count(): number {
    return this.quotas.reduce((sum, { entries }) => sum + entries.size, 0)
  }

  get isEmpty(): boolean {
    return this.waiting.size === 0
  }

  /** Returns a member's messages, oldest first. */
  byMember(rank: number): ReadonlyArray<BufferedMessage<T>> {
    return [...(this.quotas[rank] ?? UNUSED).entries]
  }

  /** Returns all messages, by rank, each member's oldest first. */
  all(): ReadonlyArray<BufferedMessage<T>> {
    return this.quotas.flatMap(({ entries }) => [...entries])
  }

  /** Returns the messages that are waiting for `name` and `index`, in arrival order. */
  at(name: string, index: number): ReadonlyArray<BufferedMessage<T>> {
    return this.waiting.get(name)?.get(index) ?? []
  }

  add(entry: BufferedMessage<T>): void {
    const { name, index, rank, bytes } = entry
    const byIndex = this.waiting.get(name) ?? new Map<number, Array<BufferedMessage<T>>>()
    if (byIndex.size === 0) this.waiting.set(name, byIndex)
    const entries = byIndex.get(index)
    if (entries === undefined) byIndex.set(index, [entry])
    else entries.push(entry)
    while (this.quotas.length <= rank) this.quotas.push({ entries: new Set(), bytes: 0 })
    const quota = this.quotas[rank]!
    quota.entries.add(entry)
    quota.bytes += bytes
  }

  /** Removes and returns the messages that are waiting for `name` and `index`, in arrival order. */
  takeAt(name: string, index: number): ReadonlyArray<BufferedMessage<T>> {
    const byIndex = this.waiting.get(name)
    const entries = byIndex?.get(index)
    if (byIndex === undefined || entries === undefined) return []
    byIndex.delete(index)
    if (byIndex.size === 0) this.waiting.delete(name)
    for (const entry of entries) this.release(entry)
    return entries
  }

  /** Removes and returns up to `count` of each member's oldest messages. */
  takeOldest(count: number): ReadonlyArray<BufferedMessage<T>> {
    if (this.isEmpty) return []
    const oldest = this.quotas.flatMap(({ entries }) => [...entries].slice(0, count))
    for (const entry of oldest) this.remove(entry)
    return oldest
  }

  /** Removes a member's messages for which `isObsolete` returns true. */
  purge(rank: number, isObsolete: (message: T) => boolean): void {
    for (const entry of (this.quotas[rank] ?? UNUSED).entries)
      if (isObsolete(entry.message)) this.remove(entry)
  }

  /** Removes and returns a member's oldest messages until the remainder fit its quota. */
  evictOverflow(rank: number): ReadonlyArray<T> {
    const dropped: Array<T> = []
    const { entries } = this.quotas[rank] ?? UNUSED
    for (const oldest of entries) {
      // One message is always allowed, even if it exceeds the quota on its own.
      if (entries.size === 1 || this.isWithinQuota(rank)) break
      this.remove(oldest)
      dropped.push(oldest.message)
    }
    return dropped
  }

  /** @param headroom divides the quota, so 2 tests whether the quota is at most half used */
  isWithinQuota(rank: number, headroom = 1): boolean {
    const { entries, bytes } = this.quotas[rank] ?? UNUSED
    return entries.size * headroom <= this.countMax && bytes * headroom <= this.bytesMax
  }

  remove(entry: BufferedMessage<T>): void {
    const others = this.at(entry.name, entry.index).filter((other) => other !== entry)
    if (others.length === 0) {
      this.takeAt(entry.name, entry.index)
      return
    }
    this.waiting.get(entry.name)!.set(entry.index, others)
    this.release(entry)
  }

  private release(entry: BufferedMessage<T>): void {
    const quota = this.quotas[entry.rank]
    assert(quota?.entries.has(entry) === true, "a released message must have been buffered")
    quota.entries.delete(entry)
    quota.bytes -= entry.bytes
  }
}
