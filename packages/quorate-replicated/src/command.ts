/** Validates the input of commands against their schemas and the size limit. */

import { FIELDS_BYTES_MAX, RejectedError, type ValidationIssue } from "./errors.ts"
import { findSubclass, readAll, trackReads } from "./inputFields.ts"
import { decodeState, decodeUnpacked, encodeState, NotSerializableError } from "./internal/pure.ts"
import { type InputSchema, type Issue, runSchema } from "./runSchema.ts"

/** A command with an input schema, which {@link command} returns. */
export type CheckedCommand<State, Input, Output, Result> = {
  (state: State, input: Output): Result
  /** The schema that validates the command's input. */
  readonly schema: InputSchema<Input, Output>
}

/**
 * Adds input validation to a command or a query. The input must be plain data. A call fails with
 * `RejectedError` (status 400) if the input is invalid or has a field that the schema would drop.
 * The error's `issues` list the path and the message of each violation.
 *
 * @param schema a Standard Schema
 * @param run the command, which receives the schema's output
 * @example
 * ```ts
 * import { Schema } from "effect"
 * import { command, replicated } from "quorate-replicated"
 *
 * const Deposit = Schema.toStandardSchemaV1(Schema.Struct({ amount: Schema.Int }))
 *
 * const account = replicated({
 *   name: "account",
 *   state: () => ({ balance: 0 }),
 *   commands: { deposit: command(Deposit, (state, { amount }) => (state.balance += amount)) }
 * })
 * ```
 */
export const command = <State, Input, Output, Result>(
  schema: InputSchema<Input, Output>,
  run: (state: State, input: Output) => Result
): CheckedCommand<State, Input, Output, Result> =>
  Object.assign((state: State, input: Output) => run(state, input), { schema, wrapped: run })

type WithSchema = { readonly schema: InputSchema<unknown, unknown> }

export const hasSchema = (command: object): command is WithSchema => "schema" in command

/**
 * Returns the schema's output.
 * @throws RejectedError with `issues` if the schema rejects the input or ignores one of its fields
 */
export const validate = ({ schema }: WithSchema, rawInput: unknown): unknown => {
  const { input, unread } = trackReads(rawInput)
  const checked = runSchema(schema, input)
  if (checked.issues !== undefined)
    throw makeInputError(checked.issues.slice(0, ISSUES_MAX).map(normalizeIssue))
  readAll(checked.value)
  const field = unread()
  if (field === undefined) return checked.value
  const message = `unknown field "${field}": remove it, or add it to the schema`
  throw makeInputError([{ path: field.split("."), message }], message)
}

const ISSUES_MAX = 100

/** Creates the error for input that violates a command's schema. */
const makeInputError = (
  issues: ReadonlyArray<ValidationIssue>,
  message = issues.map(formatIssue).join("; ")
): RejectedError => {
  // Issues that do not fit would turn the error into "error data is too large".
  if (encodeState({ issues }).length > FIELDS_BYTES_MAX)
    return makeInputError(issues.slice(0, issues.length >> 1), message)
  return Object.assign(new RejectedError(message, 400), { issues })
}

/**
 * Returns whether the command's schema rejects or drops unknown fields. If such a schema accepts an
 * input, it declares all of the input's fields. Standard Schema has no introspection, so this
 * function validates a copy of the input that has one extra field.
 */
export const declaresFields = (command: object, input: Uint8Array): boolean => {
  if (!hasSchema(command)) return false
  try {
    validate(command, { ...(decodeState(input) as object), "(unknown)": true })
    return false
  } catch {
    return true
  }
}

/** The maximum size of an encoded input, which must fit in one message. */
const INPUT_BYTES_MAX = 1_000_000

/**
 * Local and remote calls have the same limits, because either may be a retry of the other.
 * @throws RejectedError if an encoded input is too large or malformed
 */
export const checkEncodedInput = (input: Uint8Array): void => {
  if (input.length > INPUT_BYTES_MAX) {
    const problem = `command input is too large: ${input.length} bytes (limit: ${INPUT_BYTES_MAX})`
    throw new RejectedError(`${problem}; split it into several commands`, 413)
  }
  try {
    decodeUnpacked(input, { limitKeys: true })
  } catch (error) {
    if (!(error instanceof NotSerializableError)) throw error
    throw new RejectedError(`malformed input: ${error.message}`, 400)
  }
}

/** A caller's input, encoded but otherwise unchanged. */
export interface CheckedInput {
  readonly input: Uint8Array
  /** Whether the caller's own schema has accepted the input. */
  readonly isValidated: boolean
}

/**
 * Validates and encodes a caller's input.
 *
 * @param commands the definitions of the command that the caller knows. The input must be valid for
 * one of them.
 * @param hasKey leaves a failed validation to the leader, because an earlier attempt with the same
 * idempotency key may have passed it
 * @throws RejectedError if the input is invalid or too large
 * @throws NotSerializableError if the input is not plain data
 */
export const checkInput = (
  commands: ReadonlyArray<object>,
  value: unknown,
  hasKey = false
): CheckedInput => {
  const input = encodeInput(value)
  checkEncodedInput(input)
  for (const command of commands) {
    try {
      if (hasSchema(command)) validate(command, value)
      return { input, isValidated: true }
    } catch (error) {
      if (command === commands.at(-1) && !hasKey) throw error
    }
  }
  return { input, isValidated: false }
}

const encodeInput = (input: unknown): Uint8Array => {
  try {
    const bytes = encodeState(input)
    const subclass = findSubclass(input)
    if (subclass === undefined) return bytes
    throw new NotSerializableError(`$ contains ${subclass}`)
  } catch (error) {
    // The encoder's messages refer to the root value as `$`.
    throw error instanceof NotSerializableError
      ? new NotSerializableError(error.message.replace("$", "the input"))
      : error
  }
}

/** Omits the properties that are specific to a schema library, such as the invalid value. */
const normalizeIssue = ({ message, path = [] }: Issue): ValidationIssue => ({
  path: Array.from(path, (part) => {
    const key = typeof part === "object" ? part.key : part
    return typeof key === "number" ? key : String(key)
  }),
  message
})

const formatIssue = ({ message, path }: ValidationIssue): string =>
  path.length === 0 ? message : `${path.join(".")}: ${message}`
