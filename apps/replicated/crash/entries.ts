/**
 * Decodes the log entries of a crash-tolerant group. Every replica must apply all of an entry, so
 * an entry is valid only if this replica knows each of its fields.
 */
import { decodePlain, NotPlain } from "../../../src/state/stateCodec.ts"
import { type Change, isRecord } from "../state/patches.ts"
import type { Entry } from "../stateMachine.ts"

type Check = (value: unknown) => boolean

const isString: Check = (value) => typeof value === "string"
const isNumber: Check = (value) => typeof value === "number"
const isAnything: Check = () => true
const optional =
  (check: Check): Check =>
  (value) =>
    value === undefined || check(value)
const listOf =
  (check: Check): Check =>
  (value) =>
    Array.isArray(value) && value.every(check)

/** Returns the name of the first field that is unknown, missing or of the wrong type. */
const invalidField = (value: object, fields: Record<string, Check>): string | undefined =>
  Object.keys(value).find((name) => !Object.hasOwn(fields, name)) ??
  Object.keys(fields).find((name) => !fields[name]!(Reflect.get(value, name)))
const recordOf =
  (fields: Record<string, Check>): Check =>
  (value) =>
    isRecord(value) && invalidField(value, fields) === undefined

const isPath = listOf((key) => isString(key) || isNumber(key))
const CHANGES = [
  recordOf({ at: isPath, value: isAnything }),
  recordOf({ gone: isPath }),
  recordOf({ list: isPath, from: isNumber, count: isNumber, added: Array.isArray })
]
const isChanges = listOf((change) => CHANGES.some((check) => check(change)))

const ENTRY: Record<keyof Entry, Check> = {
  id: isString,
  after: isString,
  timeMs: isNumber,
  call: isString,
  keyExpiresMs: optional(isNumber),
  changes: optional(isChanges),
  stateBytes: optional(isNumber),
  part: optional(recordOf({ place: isNumber, bytes: (value) => value instanceof Uint8Array })),
  name: optional(isString),
  answer: isAnything,
  failure: optional(recordOf({ message: isString, statusCode: isNumber })),
  begins: optional(isNumber)
}

/** Returns the entry, or a description of what this replica cannot interpret. */
export const decodeEntry = (bytes: Uint8Array): Entry | string => {
  let entry: unknown
  try {
    entry = decodePlain(bytes)
  } catch (error) {
    if (!(error instanceof NotPlain)) throw error
  }
  if (!isRecord(entry)) return "malformed bytes"
  const field = invalidField(entry, ENTRY)
  if (field === undefined) return entry as unknown as Entry
  return `unknown or invalid field ${JSON.stringify(field.slice(0, 100))}`
}

/**
 * Decodes changes that were too large for one entry.
 *
 * @throws Error if this replica cannot interpret them
 */
export const decodeChanges = (bytes: Uint8Array): ReadonlyArray<Change> => {
  const changes = decodePlain(bytes)
  if (isChanges(changes)) return changes as ReadonlyArray<Change>
  throw new Error(uninterpretable("unknown kind of change"))
}

export const uninterpretable = (problem: string): string =>
  `cannot interpret a committed log entry: ${problem}; upgrade this replica and restart it`
