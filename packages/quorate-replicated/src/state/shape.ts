/**
 * Detects a state that does not have the shape that a program expects, which usually means that
 * `state` was changed without a migration. Commands would then compute with `undefined`.
 *
 * Types do not exist at run time, so the program's initial state serves as an example of the shape.
 * An example cannot show which parts are maps, unions or optional, so the program lists them.
 */

import { Table } from "quorate"
import { crc32, encodeState, isDate } from "../internal/pure.ts"

/** The initial state, and the paths in it whose shape may vary. */
export interface Shaped {
  readonly initial: () => unknown
  readonly dynamic?: ReadonlyArray<string> | undefined
}

/** The kind of a value, or the fields of an object. */
type Shape = string | ReadonlyMap<string, Shape>

/** The shape of a field that starts as `null`. It must exist, but can hold anything. */
const ANYTHING = "null"
/** A report lists at most this many mismatches. */
const SHOWN_MAX = 5

const getKind = (value: unknown): string => {
  if (value === null) return ANYTHING
  if (value instanceof Table) return "a Table"
  if (Array.isArray(value)) return "an array"
  if (ArrayBuffer.isView(value)) return "a byte array"
  if (typeof value !== "object") return `a ${typeof value}`
  return isDate(value) ? "a Date" : "an object"
}

const toShape = (example: unknown, prefix: string, dynamic: ReadonlySet<string>): Shape => {
  if (getKind(example) !== "an object" || dynamic.has(prefix.slice(0, -1))) return getKind(example)
  const fields = Object.entries(example as object)
    .filter(([key, value]) => value !== undefined && !dynamic.has(`${prefix}${key}?`))
    .map(([key, value]) => [key, toShape(value, `${prefix}${key}.`, dynamic)] as const)
  return new Map(fields.sort(([a], [b]) => (a < b ? -1 : 1)))
}

/** Each term records its leader's shape, and `initial` may be slow. */
const shapes = new WeakMap<Shaped, Shape>()

const getShape = (program: Shaped): Shape => {
  if (!shapes.has(program))
    shapes.set(program, toShape(program.initial(), "", new Set(program.dynamic)))
  return shapes.get(program)!
}

/** Returns a checksum of the shape that a program expects. */
export const digestShape = (program: Shaped): number => {
  const bytes = encodeState(getShape(program))
  return crc32(bytes, 0, bytes.length) >>> 0
}

function* compare(shape: Shape, actual: unknown, path: string): Generator<string> {
  if (actual === undefined) return yield `${path} is missing`
  if (shape === ANYTHING || actual === null) return
  const kind = typeof shape === "string" ? shape : "an object"
  if (getKind(actual) !== kind) return yield `${path} is ${getKind(actual)} instead of ${kind}`
  if (typeof shape === "string") return
  for (const [key, field] of shape) {
    const value = Object.hasOwn(actual, key) ? Reflect.get(actual, key) : undefined
    yield* compare(field, value, `${path}.${key}`)
  }
}

/** Lists the places where a state differs from the program's shape, if there are any. */
export const describeMismatches = (program: Shaped, state: unknown): string | undefined => {
  const all = [...compare(getShape(program), state, "state")]
  const rest = all.length > SHOWN_MAX ? ` and ${all.length - SHOWN_MAX} more` : ""
  return all.length === 0 ? undefined : all.slice(0, SHOWN_MAX).join(", ") + rest
}
