const EMPTY = -1
const RING_MIN = 16

/**
 * A map from numbers to values, for entries that come and go in about the order of their numbers,
 * such as calls, instances and answers.
 *
 * It is a ring that grows up to `ringMax`, with a Map for entries that are further apart. A Map
 * alone would cost a third of the CPU of a busy node: when V8 rebuilds a Map, the old table points
 * to the new one, and keeps its dead entries alive in the young generation.
 */
export class RingMap<T> {
  private readonly ringMax: number
  private mask = RING_MIN - 1
  private ringKeys: Array<number> = new Array<number>(RING_MIN).fill(EMPTY)
  private ringValues: Array<T | undefined> = new Array<T | undefined>(RING_MIN).fill(undefined)
  /** Invariant: no number is both here and in the ring. */
  private overflow: Map<number, T> | undefined
  private count = 0

  /** @param ringMax numbers closer than this share no place; rounded up to a power of two */
  constructor(ringMax: number) {
    this.ringMax = ringMax
  }

  get size(): number {
    return this.count
  }

  get(key: number): T | undefined {
    const at = key & this.mask
    return this.ringKeys[at] === key ? this.ringValues[at] : this.overflow?.get(key)
  }

  has(key: number): boolean {
    return this.ringKeys[key & this.mask] === key || this.overflow?.has(key) === true
  }

  /** @param key a whole number from 0 */
  set(key: number, value: T): void {
    if (this.overflow?.has(key) === true) {
      this.overflow.set(key, value)
      return
    }
    while (!this.isSlotAvailable(key) && this.mask + 1 < this.ringMax) this.grow()
    const at = key & this.mask
    const before = this.ringKeys[at]!
    if (before !== key) this.count++
    if (before !== key && before !== EMPTY) {
      this.overflow ??= new Map()
      if (before > key) {
        this.overflow.set(key, value)
        return
      }
      this.overflow.set(before, this.ringValues[at]!)
    }
    this.ringKeys[at] = key
    this.ringValues[at] = value
  }

  delete(key: number): void {
    const at = key & this.mask
    if (this.ringKeys[at] === key) {
      this.ringKeys[at] = EMPTY
      this.ringValues[at] = undefined
      this.count--
    } else if (this.overflow?.delete(key) === true) {
      this.count--
    }
  }

  /** The numbers in the table, rising. */
  keys(): ReadonlyArray<number> {
    const keys = this.ringKeys.filter((key) => key !== EMPTY)
    if (this.overflow !== undefined) keys.push(...this.overflow.keys())
    return keys.sort((a, b) => a - b)
  }

  /** The values in the table, by rising number. */
  values(): ReadonlyArray<T> {
    return this.keys().map((key) => this.get(key)!)
  }

  private isSlotAvailable(key: number): boolean {
    const before = this.ringKeys[key & this.mask]!
    return before === EMPTY || before === key
  }

  /** Two numbers with places of their own also have them in the larger ring. */
  private grow(): void {
    const { ringKeys: keys, ringValues: values } = this
    const size = 2 * keys.length
    this.mask = size - 1
    this.ringKeys = new Array<number>(size).fill(EMPTY)
    this.ringValues = new Array<T | undefined>(size).fill(undefined)
    for (let i = 0; i < keys.length; i++) {
      const key = keys[i]!
      if (key === EMPTY) continue
      this.ringKeys[key & this.mask] = key
      this.ringValues[key & this.mask] = values[i]
    }
  }
}
