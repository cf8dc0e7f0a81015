/** A message that waits. */
export interface BufferedMessage<T> {
  /** The instance or the key that it waits for. */
  readonly name: string
  readonly index: number
  /** Rank of the member whose share it fills. */
  readonly rank: number
  readonly bytes: number
  readonly message: T
}

interface MemberQuota<T> {
  /** The oldest first. */
  readonly entries: Set<BufferedMessage<T>>
  bytes: number
}

/**
 * Messages that cannot be used yet: early votes wait for their instance, others for a message that
 * they name. Each member can fill only its own share.
 */
export class MessageBuffer<T> {
  private readonly waiting = new Map<string, Map<number, Array<BufferedMessage<T>>>>()
  /** Shares by rank. */
  private readonly shares: ReadonlyArray<MemberQuota<T>>
  private readonly countMax: number
  private readonly bytesMax: number

  /** @param countMax messages of one member, at most `bytesMax` of them in bytes */
  constructor(members: number, countMax: number, bytesMax: number) {
    this.shares = Array.from({ length: members }, () => ({ entries: new Set(), bytes: 0 }))
    this.countMax = countMax
    this.bytesMax = bytesMax
  }

  get count(): number {
    return this.shares.reduce((sum, { entries }) => sum + entries.size, 0)
  }

  get isEmpty(): boolean {
    return this.waiting.size === 0
  }

  /** Returns the messages of a member, the oldest first. */
  byMember(rank: number): ReadonlyArray<BufferedMessage<T>> {
    return [...this.shares[rank]!.entries]
  }

  /** Returns all messages, by rank, each member's oldest first. */
  all(): ReadonlyArray<BufferedMessage<T>> {
    return this.shares.flatMap(({ entries }) => [...entries])
  }

  /** Returns the messages that wait for this, in the order of their arrival. */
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
    const share = this.shares[rank]!
    share.entries.add(entry)
    share.bytes += bytes
  }

  /** Removes and returns the messages that wait for this, in the order of their arrival. */
  takeAt(name: string, index: number): ReadonlyArray<BufferedMessage<T>> {
    const entries = this.at(name, index)
    if (entries.length === 0) return entries
    const byIndex = this.waiting.get(name)!
    byIndex.delete(index)
    if (byIndex.size === 0) this.waiting.delete(name)
    for (const entry of entries) this.release(entry)
    return entries
  }

  /** Removes the oldest messages of each member, at most `count` of them, and returns them. */
  takeOldest(count: number): ReadonlyArray<BufferedMessage<T>> {
    if (this.isEmpty) return []
    const oldest = this.shares.flatMap(({ entries }) => [...entries].slice(0, count))
    for (const entry of oldest) this.remove(entry)
    return oldest
  }

  /** Removes the messages that wait for any index of `name`. */
  forget(name: string): void {
    for (const index of this.waiting.get(name)?.keys() ?? []) this.takeAt(name, index)
  }

  /** Removes the messages of a member that nobody needs. */
  purge(rank: number, useless: (message: T) => boolean): void {
    for (const entry of this.shares[rank]!.entries) if (useless(entry.message)) this.remove(entry)
  }

  /** Removes the oldest messages of a member until the others fit, and returns them. */
  evictOverflow(rank: number): ReadonlyArray<T> {
    const dropped: Array<T> = []
    const { entries } = this.shares[rank]!
    for (const oldest of entries) {
      // There is always room for one message.
      if (entries.size === 1 || this.isWithinQuota(rank)) break
      this.remove(oldest)
      dropped.push(oldest.message)
    }
    return dropped
  }

  /** @param times 2 asks whether a share is at most half full */
  isWithinQuota(rank: number, times = 1): boolean {
    const { entries, bytes } = this.shares[rank]!
    return entries.size * times <= this.countMax && bytes * times <= this.bytesMax
  }

  remove(entry: BufferedMessage<T>): void {
    const others = this.at(entry.name, entry.index).filter((other) => other !== entry)
    if (others.length === 0) return void this.takeAt(entry.name, entry.index)
    this.waiting.get(entry.name)!.set(entry.index, others)
    this.release(entry)
  }

  private release(entry: BufferedMessage<T>): void {
    const share = this.shares[entry.rank]!
    share.entries.delete(entry)
    share.bytes -= entry.bytes
  }
}
