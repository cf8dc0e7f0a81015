/**
 * Cheap updates to immutable objects with many properties.
 *
 * Most commands change one property, but copying an object with 3,000 properties takes 2 ms. A
 * large object is therefore stored as a shared base plus an overlay, a linked list of later writes.
 * It is flattened into a plain object when a reader needs one or when the overlay grows too long.
 */
import { copyFields, INSPECT, prepareForKey } from "../internal/pure.ts"
import { holdsBytes, markHoldsBytes, markInState } from "./frozen.ts"

export type FrozenRecord = Readonly<Record<string, unknown>>

/** An object with more properties than this is stored as a {@link LargeObject}. */
const ENTRIES_MAX = 64

/** The tombstone that represents a deleted key. */
export const DELETED = Symbol("gone")

export type Writes = ReadonlyArray<readonly [key: string, value: unknown]>

interface OverlayEntry {
  readonly key: string
  readonly value: unknown
  readonly previous: OverlayEntry | undefined
}

export class LargeObject {
  /** The frozen object beneath the overlay, which other versions may share. */
  private base: FrozenRecord
  /** The number of properties in `base`. */
  private size: number
  /** The head of the overlay, which lists the newest write first. */
  private last: OverlayEntry | undefined
  private changes = 0

  constructor(base: FrozenRecord, size: number) {
    this.base = base
    this.size = size
  }

  /** Returns the newest write to `key`, if the overlay has one. */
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
    // Every lookup scans the overlay, so its length must be bounded.
    if (next.changes > Math.max(ENTRIES_MAX, next.size / 16)) next.flatten()
    return next
  }

  /** The equivalent plain, frozen object. */
  get materialized(): FrozenRecord {
    if (this.last !== undefined) this.flatten()
    if (holdsBytes(this)) markHoldsBytes(this.base)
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

/**
 * A plain object exposes each large child through a getter that flattens the child. This map gives
 * direct access to those children, by parent and key, so that they can be read without flattening.
 */
const largeChildren = new WeakMap<object, Map<PropertyKey, LargeObject>>()

/** Returns a property's value, without flattening the value if it is a large object. */
export const getProperty = (object: object, key: PropertyKey): unknown =>
  object instanceof LargeObject
    ? object.get(key)
    : (largeChildren.get(object)?.get(key) ?? Reflect.get(object, key))

export const hasProperty = (object: object, key: PropertyKey): boolean =>
  object instanceof LargeObject ? object.has(key) : Object.hasOwn(object, key)

/** Returns a frozen copy with the writes applied. Large children become lazy getters. */
const copyWith = (base: FrozenRecord, written: Writes) => {
  // `Object.create(null)` would create a dictionary, which V8 is slower to read, copy and freeze.
  const made: Record<string, unknown> = Object.setPrototypeOf({}, null)
  const inherited = largeChildren.get(base)
  let largeByKey = inherited && new Map(inherited)
  let size = 0
  // This loop is twice as fast as `Object.assign` for thousands of properties.
  for (const key in base) {
    prepareForKey(made, key, size)
    made[key] = largeByKey?.has(key) ? undefined : base[key]
    size++
  }
  for (const [key, value] of written) {
    if (Object.hasOwn(made, key)) size--
    largeByKey?.delete(key)
    prepareForKey(made, key, size)
    if (value === DELETED) Reflect.deleteProperty(made, key)
    else made[key] = value
    if (value instanceof LargeObject) largeByKey = (largeByKey ?? new Map()).set(key, value)
    if (value !== DELETED) size++
  }
  if (largeByKey !== undefined && largeByKey.size > 0) {
    for (const [key, value] of largeByKey)
      Object.defineProperty(made, key, { get: () => value.materialized, enumerable: true })
    largeChildren.set(made, largeByKey)
    // Without this method, `console.log` would print each large child as `[Getter]`.
    Object.defineProperty(made, INSPECT, { value: () => copyFields(made) })
  }
  markInState(made)
  return { made: Object.freeze(made), size }
}

/** Returns a new version of an object with the writes applied, as a large object if necessary. */
export const applyWrites = (
  base: FrozenRecord | LargeObject,
  written: Writes
): FrozenRecord | LargeObject => {
  if (base instanceof LargeObject) return base.with(written)
  const { made, size } = copyWith(base, written)
  return size > ENTRIES_MAX ? new LargeObject(made, size) : made
}
