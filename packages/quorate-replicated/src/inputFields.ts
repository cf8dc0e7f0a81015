/**
 * Finds the fields of a command's input that a replica would silently ignore.
 *
 * During a rolling upgrade, a caller may send a field that older code does not know. Commands are
 * plain functions that do not declare their fields, so this file combines two techniques:
 * - Observing which fields are read while a schema or a command runs.
 * - Comparing checksums of the command's source text, which show whether the caller and the replica
 *   run the same code.
 *
 * Invariant: a replica that runs the same code as the caller never reports a mismatch.
 */
import { Table } from "quorate"
import { crc32, encodeState, isPlainObject } from "./internal/pure.ts"
import { describeSubclass } from "./state/frozen.ts"

export interface TrackedInput {
  /** A deep copy of the input that records which of its fields are read. */
  readonly input: unknown
  /** Returns the path of the first field that has not been read, such as `items.price`. */
  readonly unread: () => string | undefined
}

/** The fields of an object by name, or those of all objects in a list. */
type Fields = Map<string, { isUnread: boolean; readonly nested: Fields }>

/** Error messages show at most this many characters of a path. */
const PATH_LENGTH_MAX = 200

/**
 * Tracks reads of plain data. A field of list items counts as read if it is read in any item.
 * @param sent the value from which a schema produced `input`. Only its fields are reported.
 */
export const trackReads = (input: unknown, sent = input): TrackedInput => {
  const fields: Fields = new Map()
  const sentFields: Fields = sent === input ? fields : new Map()
  if (sent !== input) copyTracked(sent, sentFields)
  return {
    input: copyTracked(input, fields),
    unread: () => findUnread(fields, sentFields)?.slice(0, PATH_LENGTH_MAX)
  }
}

const copyTracked = (value: unknown, fields: Fields): unknown => {
  if (Array.isArray(value)) return value.map((item) => copyTracked(item, fields))
  if (!isPlainObject(value)) return value
  const copy = {}
  for (const [name, item] of Object.entries(value)) {
    const field = fields.get(name) ?? { isUnread: false, nested: new Map() }
    fields.set(name, field)
    field.isUnread ||= item !== undefined
    let current = copyTracked(item, field.nested)
    const get = () => {
      field.isUnread = false
      return current
    }
    const set = (next: unknown) => void (current = next)
    Object.defineProperty(copy, name, { get, set, enumerable: true, configurable: true })
  }
  return copy
}

const findUnread = (fields: Fields, sentFields: Fields): string | undefined => {
  for (const [name, { isUnread, nested }] of fields) {
    const sent = sentFields.get(name)
    if (sent === undefined) continue
    if (isUnread && sent.isUnread) return name
    const path = findUnread(nested, sent.nested)
    if (path !== undefined) return `${name}.${path}`
  }
  return undefined
}

/** Reads every field of a value, including the tracked parts of an input, and returns them all. */
export const readAll = (value: unknown): ReadonlySet<unknown> => {
  const objects = new Set([value])
  for (const object of objects) {
    if (typeof object !== "object" || object === null || ArrayBuffer.isView(object)) continue
    if (object instanceof Map || object instanceof Set || object instanceof Table)
      for (const [, part] of object.entries()) objects.add(part)
    else for (const part of Object.values(object)) objects.add(part)
  }
  return objects
}

/** Describes the first part of a value whose class would be lost by encoding it, if any. */
export const findSubclass = (value: unknown): string | undefined => {
  for (const part of readAll(value)) {
    const subclass = describeSubclass(part)
    if (subclass !== undefined) return subclass
  }
  return undefined
}

/** A function that wraps a command exposes the command as `wrapped`. */
const getSourceText = (command: object): string =>
  "wrapped" in command ? getSourceText(command.wrapped as object) : String(command)

const digests = new WeakMap<object, number>()

/** Returns a checksum of the command's source text, or 0 if there is no such command. */
export const digestSource = (command: object | undefined): number => {
  if (command === undefined) return 0
  let digest = digests.get(command)
  if (digest === undefined) {
    const bytes = encodeState(getSourceText(command))
    digest = crc32(bytes, 0, bytes.length) >>> 0
    digests.set(command, digest)
  }
  return digest
}
