/**
 * Marks the objects, arrays, byte arrays, dates and tables that belong to an immutable state.
 *
 * The mark is a private field. A `WeakSet` would be simpler, but once it has held a million
 * objects, the first insertion after a garbage collection pauses the process for seconds.
 */

/** Returns the object itself, so that a class can add a private field to it. */
class Passthrough {
  constructor(target: object) {
    // biome-ignore lint/correctness/noConstructorReturn: that is what this class is for
    return target
  }
}

class Marked extends Passthrough {
  #isInState = true

  static has(value: object): boolean {
    return #isInState in value
  }
}

export const isInState = (value: unknown): boolean =>
  typeof value === "object" && value !== null && Marked.has(value)

/** Call it before freezing, because future JavaScript may forbid new private fields afterward. */
export const markInState = (value: object): void => {
  if (!Marked.has(value)) new Marked(value)
}

const throwFrozenDate = (): never => {
  throw new TypeError(
    "cannot modify a frozen Date: copy it with new Date(date), and store the copy in a command"
  )
}

/**
 * Overrides every setter of `Date`. It is not a subclass, because libraries such as date-fns copy a
 * date with `new date.constructor(date)`, and expect to be able to modify the copy.
 */
const FROZEN_DATE_PROTOTYPE: object = Object.create(
  Date.prototype,
  Object.fromEntries(
    Object.getOwnPropertyNames(Date.prototype)
      .filter((name) => name.startsWith("set"))
      .map((name) => [name, { value: throwFrozenDate }])
  )
)

/** Returns a copy of a date whose setters throw. */
export const freezeDate = (date: Date): Date => {
  const copy: Date = Object.setPrototypeOf(new Date(date), FROZEN_DATE_PROTOTYPE)
  markInState(copy)
  return Object.freeze(copy)
}

const throwFrozenBytes = (): never => {
  throw new TypeError("cannot modify a frozen Uint8Array: copy it with slice()")
}

const FROZEN_BYTES_PROTOTYPE: object = Object.create(Uint8Array.prototype, {
  ...Object.fromEntries(
    ["copyWithin", "fill", "reverse", "set", "sort"].map((it) => [it, { value: throwFrozenBytes }])
  ),
  subarray: {
    value(this: Uint8Array, start?: number, end?: number): Uint8Array {
      const view = Uint8Array.prototype.subarray.call(this, start, end)
      return Object.setPrototypeOf(view, FROZEN_BYTES_PROTOTYPE)
    }
  }
})

/** Returns a copy whose mutating methods throw. JavaScript cannot forbid writes to its elements. */
export const freezeBytes = (bytes: Uint8Array): Uint8Array =>
  Object.setPrototypeOf(new Uint8Array(bytes), FROZEN_BYTES_PROTOTYPE)
