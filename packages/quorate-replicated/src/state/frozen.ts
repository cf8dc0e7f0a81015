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
  #holdsBytes = false
  #view: object | undefined

  static has(value: object): boolean {
    return #view in value
  }
  static holdsBytes(value: object): boolean {
    return #holdsBytes in value && value.#holdsBytes
  }
  static markHoldsBytes(value: object): void {
    if (#holdsBytes in value) value.#holdsBytes = true
  }
  /** Creates at most one view of each part of a state. See readerView.ts. */
  static getView(part: object, makeView: (part: object) => object): object {
    return ((part as Marked).#view ??= makeView(part))
  }
}

export const isInState = (value: unknown): boolean =>
  typeof value === "object" && value !== null && Marked.has(value)

/** Call it before freezing, because future JavaScript may forbid new private fields afterward. */
export const markInState = (value: object): void => {
  if (!Marked.has(value)) new Marked(value)
}

/** Returns whether a part of a state is a byte array, or may contain one at any depth. */
export const holdsBytes = (value: unknown): boolean =>
  typeof value === "object" && value !== null && Marked.holdsBytes(value)

export const { getView, markHoldsBytes } = Marked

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
