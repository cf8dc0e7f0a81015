/**
 * Type checks that also recognize values from another JavaScript realm.
 *
 * Jest runs a test and its imports in a `vm` context, which has its own `Error`, `Object` and
 * `Promise`. Values that Node.js creates, such as system errors and the results of
 * `structuredClone`, belong to the main realm, so `instanceof` rejects them there.
 */

const getTag = (value: unknown): string => Object.prototype.toString.call(value)

export const isError = (value: unknown): value is Error =>
  value instanceof Error || ERROR_TAGS.includes(getTag(value))
const ERROR_TAGS = ["[object Error]", "[object DOMException]"]

// biome-ignore lint/style/noRestrictedGlobals: a type check reads no clock
export const isDate = (value: unknown): value is Date => getTag(value) === "[object Date]"

// biome-ignore lint/style/noRestrictedGlobals: a type check waits for nothing
export const isThenable = (value: unknown): value is Promise<any> =>
  typeof value === "object" && value !== null && "then" in value && typeof value.then === "function"

/** Returns true for an object literal, or for an object without a prototype. */
export const isPlainObject = (value: unknown): value is Record<string, unknown> => {
  if (typeof value !== "object" || value === null) return false
  const prototype: object | null = Object.getPrototypeOf(value)
  if (prototype === null || prototype === Object.prototype) return true
  return Object.getPrototypeOf(prototype) === null && Object.hasOwn(prototype, "isPrototypeOf")
}
