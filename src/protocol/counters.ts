/**
 * Counter fields hold slots, indexes and other numbers that grow for as long as a group runs.
 *
 * A `uint32` can overflow within days, and protoc-gen-es generates a `bigint` for a `uint64`. A
 * counter is therefore a `double` with the option `(quorate.v1.counter)`: it is 64 bits wide, and
 * its generated type is `number`. See docs/decisions/0046-counters.md.
 *
 * Invariants:
 * - Every counter that a codec encodes or decodes is an integer from 0 to 2^53 - 1.
 * - No protocol starts if it would number an unbounded lane with 32-bit fields alone.
 */
import {
  create,
  type DescField,
  type DescMessage,
  getOption,
  type Message,
  ScalarType
} from "@bufbuild/protobuf"
import { isReflectMessage, type ReflectMessage, reflect } from "@bufbuild/protobuf/reflect"
import { counter } from "../../gen/quorate/v1/options_pb.ts"
import { ProtocolDefinitionError } from "../server/engine/types/protocol.ts"

/** Whether a counter may hold the value. Negative zero would give zero a second encoding. */
export const isCounterValue = (value: unknown): boolean =>
  Number.isSafeInteger(value) && ((value as number) > 0 || Object.is(value, 0))

/** Returns the line of a .proto file that declares the field as a counter. */
export const formatCounterField = ({ name, number }: DescField): string =>
  `double ${name} = ${number} [(quorate.v1.counter) = true];`

/**
 * Whether the field has the option `(quorate.v1.counter)`.
 *
 * @throws ProtocolDefinitionError if the field has the option but is not a `double`
 */
export const isCounter = (field: DescField): boolean => {
  if (!getOption(field, counter)) return false
  if (field.scalar === ScalarType.DOUBLE) return true
  throw new ProtocolDefinitionError(
    `invalid counter ${field}: expected a double; declare it as "${formatCounterField(field)}"`
  )
}

/**
 * Returns a function that throws a RangeError for a message with an invalid counter, or `undefined`
 * if messages of this type contain no counters.
 */
export const makeCounterCheck = (schema: DescMessage): ((message: Message) => void) | undefined => {
  const counters = new Set(listNestedFields(schema).filter(isCounter))
  if (counters.size === 0) return undefined
  const check = (message: ReflectMessage): void => {
    for (const field of message.fields) {
      for (const value of getFieldValues(message, field)) {
        if (isReflectMessage(value)) check(value)
        else if (counters.has(field) && !isCounterValue(value))
          throw new RangeError(`invalid ${field}: expected an integer in [0, 2^53), got ${value}`)
      }
    }
  }
  return (message) => check(reflect(schema, message))
}

/** Returns the fields of a message type and of every type that it contains. */
const listNestedFields = (schema: DescMessage): ReadonlyArray<DescField> => {
  const types = new Set([schema])
  for (const { fields } of types) for (const { message } of fields) if (message) types.add(message)
  return [...types].flatMap(({ fields }) => fields)
}

const getFieldValues = (message: ReflectMessage, field: DescField): Iterable<unknown> => {
  if (!message.isSet(field)) return []
  if (field.fieldKind === "list") return message.get(field)
  return field.fieldKind === "map" ? message.get(field).values() : [message.get(field)]
}

// ---------------------------------------------------------------- the width of an index

const { INT32, UINT32, SINT32, FIXED32, SFIXED32, FLOAT } = ScalarType
const { INT64, UINT64, SINT64, FIXED64, SFIXED64, DOUBLE } = ScalarType
const NARROW: ReadonlyArray<unknown> = [INT32, UINT32, SINT32, FIXED32, SFIXED32, FLOAT]
const BIGINTS: ReadonlyArray<unknown> = [INT64, UINT64, SINT64, FIXED64, SFIXED64]

/**
 * Returns a 32-bit field that determines the result of `index`, or `undefined` if the result
 * depends on a 64-bit field or on no field at all.
 *
 * A `uint32` and a counter both have the TypeScript type `number`, so the compiler cannot perform
 * this check. Instead, this function calls `index` with two values for each numeric field in turn.
 * If the two results differ, the index depends on that field.
 */
export const findNarrowIndex = (
  schema: DescMessage,
  index: (message: object) => number
): DescField | undefined => {
  const indexAt = (path: Path, value: number): number | undefined => {
    try {
      return index(create(schema, makeInitAt(path, value)))
    } catch {
      // The function needs a field that this message lacks.
      return undefined
    }
  }
  const sources = listNumericPaths(schema, [])
    .filter((path) => !Object.is(indexAt(path, 1), indexAt(path, 2 ** 30)))
    .map((path) => path.at(-1)!)
  return sources.every(({ scalar }) => NARROW.includes(scalar)) ? sources[0] : undefined
}

/** The fields that lead from a message to a number inside it. */
type Path = ReadonlyArray<DescField>

const listNumericPaths = (schema: DescMessage, above: Path): ReadonlyArray<Path> =>
  schema.fields.flatMap((field) => {
    if (field.fieldKind === "map" || above.includes(field)) return []
    const path = [...above, field]
    if (field.message !== undefined) return listNumericPaths(field.message, path)
    return [...NARROW, ...BIGINTS, DOUBLE].includes(field.scalar) ? [path] : []
  })

/** Returns the fields of a message that has `value` at the end of the path, and nothing else. */
const makeInitAt = ([field, ...rest]: Path, value: number): Record<string, unknown> => {
  const { fieldKind, localName, oneof, scalar } = field!
  const number = BIGINTS.includes(scalar) ? BigInt(value) : value
  const inner = rest.length > 0 ? makeInitAt(rest, value) : number
  if (oneof !== undefined) return { [oneof.localName]: { case: localName, value: inner } }
  return { [localName]: fieldKind === "list" ? [inner] : inner }
}
