/**
 * Objects with many entries, such as the owners of all seats. Most commands change one entry, and a
 * copy of 3,000 takes two milliseconds. So a state keeps such an object as an earlier one and the
 * changes since. It becomes an object of its own when somebody reads it.
 */
import { markInState } from "./frozen.ts"

export type FrozenRecord = Readonly<Record<string, unknown>>

/** An object with more entries is large. */
const ENTRIES_MAX = 64

/** In place of a value: the key is gone. */
export const DELETED = Symbol("gone")

export type Writes = ReadonlyArray<readonly [key: string, value: unknown]>

interface OverlayEntry {
  readonly key: string
  readonly value: unknown
  readonly previous: OverlayEntry | undefined
}

export class LargeObject {
  /** Others may share it, and nobody changes it. */
  private base: FrozenRecord
  /** Number of its entries. */
  private size: number
  /** The changes since, the newest first. */
  private last: OverlayEntry | undefined
  private changes = 0

  constructor(base: FrozenRecord, size: number) {
    this.base = base
    this.size = size
  }

  /** Returns the change of this key that counts. */
  private findOverlay(key: PropertyKey): OverlayEntry | undefined {
    let change = this.last
    while (change !== undefined && change.key !== key) change = change.previous
    return change
  }

  get(key: PropertyKey): unknown {
    const change = this.findOverlay(key)
    if (change === undefined) return getProperty(this.base, key)
    return change.value === DELETED ? undefined : change.value
  }

  has(key: PropertyKey): boolean {
    const change = this.findOverlay(key)
    return change === undefined ? Object.hasOwn(this.base, key) : change.value !== DELETED
  }

  with(written: Writes): LargeObject {
    const next = new LargeObject(this.base, this.size)
    next.last = this.last
    next.changes = this.changes + written.length
    for (const [key, value] of written) next.last = { key, value, previous: next.last }
    // Whoever looks for a key looks at the changes first.
    if (next.changes > Math.max(ENTRIES_MAX, next.size / 16)) next.flatten()
    return next
  }

  /** The object itself. It is frozen. */
  get materialized(): FrozenRecord {
    if (this.last !== undefined) this.flatten()
    return this.base
  }

  private flatten(): void {
    const written: Array<readonly [string, unknown]> = []
    for (let change = this.last; change !== undefined; change = change.previous)
      written.push([change.key, change.value])
    const { made, size } = copyWith(this.base, written.reverse())
    this.base = made
    this.size = size
    this.last = undefined
    this.changes = 0
  }
}

/** Large objects by the object in which they stand, and by their key there. */
const largeChildren = new WeakMap<object, Map<PropertyKey, LargeObject>>()

/** Returns an entry, without making a large object of it. */
export const getProperty = (of: object, key: PropertyKey): unknown =>
  of instanceof LargeObject
    ? of.get(key)
    : (largeChildren.get(of)?.get(key) ?? Reflect.get(of, key))

export const hasProperty = (of: object, key: PropertyKey): boolean =>
  of instanceof LargeObject ? of.has(key) : Object.hasOwn(of, key)

/** Returns a frozen copy of an object with other entries. */
const copyWith = (base: FrozenRecord, written: Writes) => {
  const made: Record<string, unknown> = Object.create(null)
  const inner = new Map(largeChildren.get(base))
  let size = 0
  // Twice as fast as `Object.assign` for thousands of entries.
  for (const key in base) {
    made[key] = inner.has(key) ? undefined : base[key]
    size++
  }
  for (const [key, value] of written) {
    if (Object.hasOwn(made, key)) size--
    inner.delete(key)
    if (value === DELETED) Reflect.deleteProperty(made, key)
    else made[key] = value
    if (value instanceof LargeObject) inner.set(key, value)
    if (value !== DELETED) size++
  }
  for (const [key, value] of inner)
    Object.defineProperty(made, key, { get: () => value.materialized, enumerable: true })
  if (inner.size > 0) largeChildren.set(made, inner)
  markInState(made)
  return { made: Object.freeze(made), size }
}

/** Returns an object with other entries, as states hold it. */
export const applyWrites = (
  base: FrozenRecord | LargeObject,
  written: Writes
): FrozenRecord | LargeObject => {
  if (base instanceof LargeObject) return base.with(written)
  const { made, size } = copyWith(base, written)
  return size > ENTRIES_MAX ? new LargeObject(made, size) : made
}
