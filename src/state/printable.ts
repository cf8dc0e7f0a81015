/**
 * Helps `console.log` and `util.inspect` to print a state as the data that it contains, rather than
 * as the proxies, getters and trees that implement it.
 */

/** The key of the method that Node.js calls to print an object. */
export const INSPECT: unique symbol = Symbol.for("nodejs.util.inspect.custom")

/** Returns an ordinary object with the same fields, whose getters and proxy traps have been run. */
export const copyFields = (object: object): object =>
  Object.fromEntries(Object.entries(object).map(([key, item]) => [key, toPrintable(item)]))

/**
 * Prevents Node.js from printing `[Object: null prototype]` before each of a state's objects. The
 * conversion is lazy, so it stops at the depth that is printed.
 */
export const toPrintable = (value: unknown): unknown => {
  if (Array.isArray(value)) return { [INSPECT]: () => value.map(toPrintable) }
  const isBare = typeof value === "object" && value !== null && !Object.getPrototypeOf(value)
  return isBare ? { [INSPECT]: () => copyFields(value) } : value
}
