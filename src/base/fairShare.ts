import { assert } from "./assert.ts"

/** The units of a shared resource that each consumer holds. */
export class Usage {
  total = 0
  private readonly byConsumer = new Map<string, number>()

  get(consumer: string): number {
    return this.byConsumer.get(consumer) ?? 0
  }

  /** A negative number of units is a refund. */
  add(consumer: string, units: number): void {
    const held = this.get(consumer) + units
    assert(held >= 0, "a consumer must not be refunded more than it was charged")
    this.total += units
    if (held === 0) this.byConsumer.delete(consumer)
    else this.byConsumer.set(consumer, held)
  }

  /**
   * Returns true if the consumer holds fewer units than remain free. One consumer can therefore
   * take only half of the capacity. memory.ts applies the same rule to clients' accounts.
   */
  hasRoom(consumer: string, capacity: number): boolean {
    return this.get(consumer) < capacity - this.total
  }
}
