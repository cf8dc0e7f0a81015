/**
 * Detects a state that does not have the shape that a program expects, which usually means that
 * `state` was changed without a migration. Commands would then compute with `undefined`.
 *
 * Types do not exist at run time, so the program's initial state serves as an example of the shape.
 * One example cannot show which fields are nullable, which objects are maps, or which variants a
 * union has. The comparison therefore skips everything that those types could explain.
 */

import { Table } from "quorate"
import { isDate } from "quorate/internal"

type Fields = Readonly<Record<string, unknown>>

/** A report lists at most this many mismatches. */
const SHOWN_MAX = 5

/** Strings, numbers and booleans count as one kind, because they often share a union. */
const getKind = (value: unknown): string => {
  if (value instanceof Table) return "a Table"
  if (Array.isArray(value)) return "an array"
  if (ArrayBuffer.isView(value)) return "a byte array"
  if (typeof value === "bigint") return "a bigint"
  if (typeof value !== "object") return "a primitive"
  return isDate(value) ? "a Date" : "an object"
}
const formatKind = (value: unknown): string =>
  getKind(value) === "a primitive" ? `a ${typeof value}` : getKind(value)

const isNullish = (value: unknown): boolean => value === undefined || value === null

/** Whether the values all have one type, as the values of a map do. */
const mayBeMap = (example: Fields): boolean =>
  new Set(Object.values(example).flatMap((it) => (isNullish(it) ? [] : formatKind(it)))).size <= 1

/** Whether a string or a boolean has changed, which could be the tag of a discriminated union. */
const mayBeOtherVariant = (example: Fields, actual: Fields): boolean =>
  Object.entries(example).some(
    ([key, value]) =>
      ["string", "boolean"].includes(typeof value) &&
      typeof actual[key] === typeof value &&
      actual[key] !== value
  )

function* compare(example: unknown, actual: unknown, path: string): Generator<string> {
  if (isNullish(example) || isNullish(actual)) return
  if (getKind(example) !== getKind(actual))
    return yield `${path} is ${formatKind(actual)} instead of ${formatKind(example)}`
  if (getKind(example) !== "an object") return
  const [expected, found] = [example as Fields, actual as Fields]
  const isRoot = path === "state"
  if (!isRoot && mayBeOtherVariant(expected, found)) return
  const isStruct = isRoot || !mayBeMap(expected)
  for (const [key, value] of Object.entries(expected)) {
    if (Object.hasOwn(found, key)) yield* compare(value, found[key], `${path}.${key}`)
    else if (isStruct && value !== undefined) yield `${path}.${key} is missing`
  }
}

/** Returns the places where a state differs in shape from a program's initial state. */
export const findShapeMismatches = (initial: unknown, state: unknown): ReadonlyArray<string> => [
  ...compare(initial, state, "state")
]

export const formatMismatches = (mismatches: ReadonlyArray<string>): string =>
  mismatches.slice(0, SHOWN_MAX).join(", ") +
  (mismatches.length > SHOWN_MAX ? ` and ${mismatches.length - SHOWN_MAX} more` : "")
