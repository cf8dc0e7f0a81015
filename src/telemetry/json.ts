/** Converts messages and protocol states to abbreviated JSON for display. */
import { toHex } from "../base/bytes.ts"
import { formatIsoDate } from "../base/dates.ts"
import { isDate } from "../base/realm.ts"

export type Json =
  null | boolean | number | string | ReadonlyArray<Json> | { readonly [name: string]: Json }

/** The lengths at which strings and byte arrays are truncated. */
const TEXT_MAX = 200
const BYTES_MAX = 32
/** The maximum total number of fields and elements, at any depth. The remainder is omitted. */
const VALUES_MAX = 200
const ELLIPSIS = "…"

/**
 * Converts `value` to JSON, with bigints as strings and bytes in hexadecimal. The result contains
 * at most 200 values, so the conversion terminates even if `value` is cyclic.
 */
export const toBoundedJson = (value: unknown): Json => convert(value, { remaining: VALUES_MAX })

interface Budget {
  remaining: number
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
  if (isDate(value)) return formatIsoDate(value)
  if (value instanceof Map) return convertFields(value, budget)
  const items = Array.isArray(value) || value instanceof Set ? value : undefined
  return items === undefined
    ? convertFields(Object.entries(value), budget)
    : convertItems(items, budget)
}

const convertItems = (items: Iterable<unknown>, budget: Budget): Json => {
  const converted: Array<Json> = []
  for (const item of items) {
    if (budget.remaining-- <= 0) return [...converted, ELLIPSIS]
    converted.push(convert(item, budget))
  }
  return converted
}

const convertFields = (entries: Iterable<readonly [unknown, unknown]>, budget: Budget): Json => {
  const converted: Array<readonly [string, Json]> = []
  for (const [key, item] of entries) {
    // protobuf-es adds `$typeName` to every message.
    if (item === undefined || key === "$typeName") continue
    if (budget.remaining-- <= 0) {
      converted.push([ELLIPSIS, ELLIPSIS])
      break
    }
    const name = typeof key === "object" ? JSON.stringify(convert(key, budget)) : String(key)
    converted.push([name, convert(item, budget)])
  }
  return Object.fromEntries(converted)
}
