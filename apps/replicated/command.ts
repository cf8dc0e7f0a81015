/** Validates the input of commands against their schemas and the size limit. */
import { encodeState, NotSerializableError } from "../../src/state/stateCodec.ts"
import { RejectedError } from "./errors.ts"
import { readAll, trackReads } from "./inputFields.ts"

/**
 * A validation schema from any library that implements Standard Schema, such as Zod, Valibot or
 * Effect.
 *
 * @source Standard Schema, version 1: https://standardschema.dev
 */
export interface InputSchema<Input, Output> {
  /** The Standard Schema interface, which the schema library implements. */
  readonly "~standard": {
    readonly validate: (
      value: unknown
    ) => ValidationResult<Output> | Promise<ValidationResult<Output>>
    readonly types?: { readonly input: Input; readonly output: Output } | undefined
  }
}
type ValidationResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: ReadonlyArray<Issue> }
interface Issue {
  readonly message: string
  readonly path?: ReadonlyArray<PropertyKey | { readonly key: PropertyKey }> | undefined
}

/** A command with an input schema, which {@link command} returns. */
export type CheckedCommand<State, Input, Output, Result> = {
  (state: State, input: Output): Result
  /** The schema that validates the command's input. */
  readonly schema: InputSchema<Input, Output>
}

/**
 * Adds input validation to a command. Both the caller's replica and the replica that executes the
 * command validate the input, which must be plain data. A call fails with `RejectedError` (status
 * 400) if the input is invalid or has a field that the schema would drop.
 *
 * @param schema a Standard Schema. In Byzantine mode, it must validate synchronously.
 * @param run the command, which receives the schema's output
 * @example
 * ```ts
 * import { Schema } from "effect"
 * import { command, replicated } from "quorate/replicated"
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
 * Returns the schema's output, or a promise of it if the schema is asynchronous.
 *
 * @throws InvalidInputError if the schema reports issues
 * @throws RejectedError if the schema ignores a field of the input
 */
export const validate = ({ schema }: WithSchema, rawInput: unknown): unknown => {
  const { input, unread } = trackReads(rawInput)
  const outputOf = (checked: ValidationResult<unknown>): unknown => {
    if (checked.issues !== undefined)
      throw new InvalidInputError(checked.issues.map(formatIssue).join("; "), 400)
    readAll(checked.value)
    const field = unread()
    if (field === undefined) return checked.value
    throw new RejectedError(`unknown field "${field}": remove it, or add it to the schema`, 400)
  }
  const checked = schema["~standard"].validate(input)
  return checked instanceof Promise ? checked.then(outputOf) : outputOf(checked)
}

/** A schema violation. Its message comes from the schema library, and can vary between versions. */
export class InvalidInputError extends RejectedError {}

/** Like {@link validate}, but for Byzantine mode, where validation is part of consensus. */
export const validateSync = (command: WithSchema, input: unknown): unknown => {
  const output = validate(command, input)
  if (!(output instanceof Promise)) return output
  output.catch(() => {})
  throw new TypeError(
    "asynchronous schemas are not supported in Byzantine mode: " +
      "remove the schema's asynchronous steps"
  )
}

/** The maximum size of an encoded input, which must fit in one message. */
const INPUT_BYTES_MAX = 1_000_000

/**
 * Validates a caller's input, and returns it encoded but otherwise unchanged.
 *
 * @throws RejectedError if the input is invalid or too large
 * @throws NotSerializableError if the input is not plain data
 */
export const checkInput = async (
  command: object,
  input: unknown,
  isByzantine: boolean
): Promise<Uint8Array> => {
  const bytes = encodeInput(input)
  if (bytes.length > INPUT_BYTES_MAX) {
    const problem = `command input is too large: ${bytes.length} bytes (limit: ${INPUT_BYTES_MAX})`
    throw new RejectedError(`${problem}; split it into several commands`, 413)
  }
  const validating = isByzantine ? validateSync : validate
  await (hasSchema(command) ? validating(command, input) : undefined)
  return bytes
}

const encodeInput = (input: unknown): Uint8Array => {
  try {
    return encodeState(input)
  } catch (error) {
    // The encoder's messages refer to the root value as `$`.
    throw error instanceof NotSerializableError
      ? new NotSerializableError(error.message.replace("$", "the input"))
      : error
  }
}

const formatIssue = ({ message, path = [] }: Issue): string => {
  const location = path.map((part) => String(typeof part === "object" ? part.key : part)).join(".")
  return location === "" ? message : `${location}: ${message}`
}
