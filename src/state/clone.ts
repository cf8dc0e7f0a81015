import { makeDate } from "../base/dates.ts"
import { isDate } from "../base/realm.ts"
import { EncodedValue } from "./stateCodec.ts"
import { Table } from "./Table.ts"

/**
 * Returns a deep copy of plain data. Tables are copied in O(1) time and share their values, which
 * are immutable, so this is much faster than encoding and decoding the data.
 */
export const cloneState = (value: unknown): unknown => {
  if (typeof value !== "object" || value === null || value instanceof EncodedValue) return value
  if (value instanceof Table) return value.copy()
  if (value instanceof Uint8Array) return value.slice()
  if (Array.isArray(value)) return value.map(cloneState)
  if (value instanceof Set) return new Set([...value].map(cloneState))
  if (value instanceof Map) {
    return new Map([...value].map(([key, item]) => [cloneState(key), cloneState(item)]))
  }
  if (isDate(value)) return makeDate(value.getTime())
  return Object.fromEntries(Object.entries(value).map(([key, item]) => [key, cloneState(item)]))
}
