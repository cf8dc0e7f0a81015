/**
 * Objects, arrays, bytes and tables that stand in states. Nobody changes them. Each has a private
 * field as its mark. A `WeakSet` in which a million objects have been stops the process for seconds
 * after a garbage collection, when the next one is added.
 */

/** Returns the object itself, so that a class can add a private field to it. */
class Passthrough {
  constructor(it: object) {
    // biome-ignore lint/correctness/noConstructorReturn: that is what this class is for
    return it
  }
}

class Marked extends Passthrough {
  /** Bytes stand in it, at any depth. */
  #hasBytes = false

  static has(it: object): it is Marked {
    return #hasBytes in it
  }
  static hasBytes(it: object): boolean {
    return #hasBytes in it && it.#hasBytes
  }
  static addBytes(it: Marked): void {
    it.#hasBytes = true
  }
}

export const isInState = (it: unknown): boolean =>
  typeof it === "object" && it !== null && Marked.has(it)

/** Call it before you freeze the object: a later JavaScript adds no field to a frozen one. */
export const markInState = (it: object): void => {
  if (!Marked.has(it)) new Marked(it)
}

export const hasBytes = Marked.hasBytes

/** Bytes cannot be frozen, so whoever reads an object with bytes in it gets a copy. */
export const markWithBytes = (it: object): void => {
  markInState(it)
  Marked.addBytes(it as Marked)
}
