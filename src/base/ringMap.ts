const EMPTY = -1
const RING_MIN = 16

/**
 * A map with integer keys, for entries that are added and removed roughly in key order, such as
 * pending calls and cached replies.
 *
 * Each entry is stored in a ring buffer, at the position given by its key modulo the ring's size.
 * When two keys collide, the ring doubles in size. Once the ring has reached `ringMax`, the lower
 * of the two keys moves to an overflow `Map` instead.
 *
 * A plain `Map` would cost a third of a busy node's CPU time. Constant insertions and deletions
 * make V8 rehash a `Map` often, and each discarded hash table points to its replacement. These
 * pointers keep deleted entries reachable, so minor garbage collections cannot free them.
 */
export class RingMap<T> {
  private readonly ringMax: number
  private mask = RING_MIN - 1
  private ringKeys: Array<number> = new Array<number>(RING_MIN).fill(EMPTY)
  private ringValues: Array<T | undefined> = new Array<T | undefined>(RING_MIN).fill(undefined)
  /** Invariant: no key is both here and in the ring. */
  private overflow: Map<number, T> | undefined
  private count = 0

  /** @param ringMax the maximum size of the ring, which is rounded up to a power of two */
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

  /** @param key a non-negative integer */
  set(key: number, value: T): void {
    if (this.overflow?.has(key) === true) {
      this.overflow.set(key, value)
      return
    }
    while (!this.isSlotAvailable(key) && this.mask + 1 < this.ringMax) this.grow()
    const at = key & this.mask
    const occupant = this.ringKeys[at]!
    if (occupant !== key) this.count++
    if (occupant !== key && occupant !== EMPTY) {
      this.overflow ??= new Map()
      if (occupant > key) {
        this.overflow.set(key, value)
        return
      }
      this.overflow.set(occupant, this.ringValues[at]!)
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

  /** Returns the keys in ascending order. */
  keys(): ReadonlyArray<number> {
    const keys = this.ringKeys.filter((key) => key !== EMPTY)
    if (this.overflow !== undefined) keys.push(...this.overflow.keys())
    return keys.sort((a, b) => a - b)
  }

  /** Returns the values in ascending key order. */
  values(): ReadonlyArray<T> {
    return this.keys().map((key) => this.get(key)!)
  }

  /** Iterates over the entries in ascending key order. */
  *[Symbol.iterator](): Iterator<[number, T]> {
    for (const key of this.keys()) yield [key, this.get(key)!]
  }

  private isSlotAvailable(key: number): boolean {
    const occupant = this.ringKeys[key & this.mask]!
    return occupant === EMPTY || occupant === key
  }

  /** Doubles the ring. Keys that had distinct slots cannot collide in the larger ring. */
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
