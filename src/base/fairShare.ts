import { assert } from "./assert.ts"

/**
 * Returns true if a consumer may take one more unit of a shared resource. The consumer must hold
 * fewer units than remain free. A single consumer can therefore take only about half of the
 * capacity, and cannot starve the other consumers.
 *
 * @param used the number of units that all consumers hold together
 * @param countHeld returns the number of units that this consumer holds. It is called only when at
 * least half of the capacity is in use.
 * @source Choudhury and Hahne, Dynamic queue length thresholds for shared-memory packet switches,
 * IEEE/ACM Transactions on Networking, 1998
 */
export const withinFairShare = (
  used: number,
  capacity: number,
  countHeld: () => number
): boolean => {
  const free = capacity - used
  return used < free || countHeld() < free
}

/** The units of a shared resource that each consumer holds. */
export class Usage {
  total = 0
  private readonly byConsumer = new Map<string, number>()

  /** The average over the consumers that hold any units. */
  get average(): number {
    return this.total / this.byConsumer.size
  }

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

  /** See {@link withinFairShare}. */
  hasRoom(consumer: string, capacity: number): boolean {
    return this.get(consumer) < capacity - this.total
  }
}
