/**
 * Marks the objects, arrays, byte arrays, dates and tables that belong to an immutable state.
 *
 * The mark is a private field. A `WeakSet` would be simpler, but once it has held a million
 * objects, the first insertion after a garbage collection pauses the process for seconds.
 */
import { isDate } from "../internal/pure.ts"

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

class View extends Passthrough {
  #part: object | undefined

  static markView(view: object, part: object): void {
    new View(view).#part = part
  }
  /** Returns the part of a state behind a view, so that a command that stores it can draft it. */
  static fromReaderView(value: unknown): unknown {
    return typeof value === "object" && value !== null && #part in value ? value.#part : value
  }
}

export const { fromReaderView, markView } = View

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

/**
 * Describes an instance of a subclass of `Uint8Array` or `Date`. Only its contents could be stored,
 * and code that relied on its methods, such as `Buffer`'s `toString`, would silently misbehave.
 */
export const describeSubclass = (value: unknown): string | undefined => {
  const base = value instanceof Uint8Array ? "Uint8Array" : isDate(value) ? "Date" : undefined
  const name = base && Object.getPrototypeOf(value)?.constructor?.name
  return name === base ? undefined : `an instance of ${name}: convert it with new ${base}(value)`
}
