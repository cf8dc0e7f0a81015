/**
 * Decodes the log entries of a replicated service. A newer release may add fields to an entry. A
 * replica that ignored such a field would diverge from its peers, so unknown fields are invalid.
 */

import type { Entry, Patch } from "../entry.ts"
import { decodeState, NotSerializableError } from "../internal/pure.ts"
import { isRecord } from "../state/patches.ts"

type Check = (value: unknown) => boolean

const isString: Check = (value) => typeof value === "string"
const isNumber: Check = (value) => typeof value === "number"
const isBytes: Check = (value) => value instanceof Uint8Array
const isAnything: Check = () => true
const optional =
  (check: Check): Check =>
  (value) =>
    value === undefined || check(value)
const array =
  (check: Check): Check =>
  (value) =>
    Array.isArray(value) && value.every(check)

/** Returns the name of the first field that is unknown, missing or of the wrong type. */
const findInvalidField = (value: object, fields: Record<string, Check>): string | undefined =>
  Object.keys(value).find((name) => !Object.hasOwn(fields, name)) ??
  Object.keys(fields).find((name) => !fields[name]!(Reflect.get(value, name)))
const struct =
  (fields: Record<string, Check>): Check =>
  (value) =>
    isRecord(value) && findInvalidField(value, fields) === undefined

const isPath = array((key) => isString(key) || isNumber(key))
const PATCH_SHAPES = [
  struct({ set: isPath, value: isAnything }),
  struct({ delete: isPath }),
  struct({ splice: isPath, from: isNumber, count: isNumber, added: Array.isArray })
]
const isPatchList = array((change) => PATCH_SHAPES.some((check) => check(change)))

const ENTRY_FIELDS: Record<keyof Entry, Check> = {
  id: isString,
  parent: isString,
  timeMs: isNumber,
  call: isString,
  keyExpiresMs: optional(isNumber),
  patches: optional(isPatchList),
  stateBytes: optional(isNumber),
  part: optional(struct({ index: isNumber, bytes: isBytes })),
  name: optional(isString),
  result: isAnything,
  failure: optional(
    struct({
      message: isString,
      statusCode: isNumber,
      code: optional(isString),
      type: optional(isString),
      fields: optional(isBytes)
    })
  ),
  termVersion: optional(isNumber),
  shapeDigest: optional(isNumber),
  pause: optional(struct({ version: isNumber, untilMs: isNumber }))
}

/** Returns the entry, or a description of what this replica cannot interpret. */
export const decodeEntry = (bytes: Uint8Array): Entry | string => {
  let entry: unknown
  try {
    entry = decodeState(bytes)
  } catch (error) {
    if (!(error instanceof NotSerializableError)) throw error
  }
  if (!isRecord(entry)) return "malformed bytes"
  const field = findInvalidField(entry, ENTRY_FIELDS)
  if (field === undefined) return entry as unknown as Entry
  return `unknown or invalid field ${JSON.stringify(field.slice(0, 100))}`
}

/**
 * Decodes changes that were too large for one entry.
 *
 * @throws Error if this replica cannot interpret them
 */
export const decodePatches = (bytes: Uint8Array): ReadonlyArray<Patch> => {
  const changes = decodeState(bytes)
  if (isPatchList(changes)) return changes as ReadonlyArray<Patch>
  throw new Error(formatUnknownEntry("unknown kind of change"))
}

export const formatUnknownEntry = (problem: string): string =>
  `cannot interpret a committed log entry: ${problem}; upgrade this replica and restart it`
