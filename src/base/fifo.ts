/** Most queues are emptied in every turn, so an empty queue keeps an array up to this length. */
const REUSED_LENGTH_MAX = 16

/** A first-in, first-out queue whose `shift` takes amortized O(1) time, unlike an array's. */
export class Fifo<T> {
  private items: Array<T | undefined> = []
  private head = 0
  private tail = 0

  get length(): number {
    return this.tail - this.head
  }

  push(item: T): void {
    this.items[this.tail++] = item
  }

  peek(): T | undefined {
    return this.head < this.tail ? this.items[this.head] : undefined
  }

  toArray(): ReadonlyArray<T> {
    return this.items.slice(this.head, this.tail) as ReadonlyArray<T>
  }

  shift(): T | undefined {
    if (this.head === this.tail) return undefined
    const item = this.items[this.head]
    this.items[this.head++] = undefined
    if (this.head === this.tail) {
      if (this.items.length > REUSED_LENGTH_MAX) this.items = []
      this.head = this.tail = 0
    } else if (this.head >= 1024 && 2 * this.head >= this.tail) {
      this.items = this.items.slice(this.head, this.tail)
      this.tail -= this.head
      this.head = 0
    }
    return item
  }

  clear(): void {
    this.items = []
    this.head = this.tail = 0
  }
}
