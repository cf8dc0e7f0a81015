/** Values of messages and states as JSON, for people to read. */
import { toHex } from "../base/bytes.ts"

export type Json =
  | null
  | boolean
  | number
  | string
  | ReadonlyArray<Json>
  | { readonly [name: string]: Json }

/** Characters of a text, and bytes. The rest is left out. */
const TEXT_MAX = 200
const BYTES_MAX = 32
/** Fields and elements of one value, with all that they hold. The rest is left out. */
const VALUES_MAX = 200
const ELLIPSIS = "…"

/**
 * Returns `value` as JSON. bigint becomes text and bytes become hexadecimal digits. The result has
 * at most 200 values, so a cycle ends.
 */
export const toBoundedJson = (value: unknown): Json => convert(value, { left: VALUES_MAX })

interface Budget {
  left: number
}

const convert = (value: unknown, budget: Budget): Json => {
  switch (typeof value) {
    case "string":
      return value.length <= TEXT_MAX ? value : value.slice(0, TEXT_MAX) + ELLIPSIS
    case "boolean":
      return value
    case "number":
      return Number.isFinite(value) ? value : String(value)
    case "object":
      return value === null ? null : convertObject(value, budget)
    default:
      return String(value)
  }
}

const convertObject = (value: object, budget: Budget): Json => {
  if (value instanceof Uint8Array) {
    return `0x${toHex(value.subarray(0, BYTES_MAX))}${value.length > BYTES_MAX ? ELLIPSIS : ""}`
  }
  if (value instanceof Map) return convertFields(value, budget)
  const items = Array.isArray(value) || value instanceof Set ? value : undefined
  return items === undefined
    ? convertFields(Object.entries(value), budget)
    : convertItems(items, budget)
}

const convertItems = (items: Iterable<unknown>, budget: Budget): Json => {
  const taken: Array<Json> = []
  for (const item of items) {
    if (budget.left-- <= 0) return [...taken, ELLIPSIS]
    taken.push(convert(item, budget))
  }
  return taken
}

const convertFields = (entries: Iterable<readonly [unknown, unknown]>, budget: Budget): Json => {
  const taken: Array<readonly [string, Json]> = []
  for (const [key, item] of entries) {
    // protobuf-es adds the name of the type.
    if (item === undefined || key === "$typeName") continue
    if (budget.left-- <= 0) {
      taken.push([ELLIPSIS, ELLIPSIS])
      break
    }
    const name = typeof key === "object" ? JSON.stringify(convert(key, budget)) : String(key)
    taken.push([name, convert(item, budget)])
  }
  return Object.fromEntries(taken)
}
