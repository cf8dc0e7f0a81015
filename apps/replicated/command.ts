import { encodePlain, NotPlain } from "../../src/state/stateCodec.ts"
import { Refused } from "./errors.ts"
import { readAll, track } from "./inputFields.ts"

/**
 * A schema of any library that follows Standard Schema, such as zod, valibot or Effect.
 * @source https://standardschema.dev, version 1
 */
export interface Schema<Input, Output> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Checked<Output> | Promise<Checked<Output>>
    readonly types?: { readonly input: Input; readonly output: Output } | undefined
  }
}
type Checked<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: ReadonlyArray<Issue> }
interface Issue {
  readonly message: string
  readonly path?: ReadonlyArray<PropertyKey | { readonly key: PropertyKey }> | undefined
}

/** A command whose input is checked. */
export type CheckedCommand<State, Input, Output, Answer> = {
  (state: State, input: Output): Answer
  readonly schema: Schema<Input, Output>
}

/**
 * Adds a schema to a command. The caller's replica and the replica that executes the command both
 * validate the input, which must be plain data. A call fails with `Refused` if the input is invalid
 * or has a field that the schema would drop.
 */
export const command = <State, Input, Output, Answer>(
  schema: Schema<Input, Output>,
  run: (state: State, input: Output) => Answer
): CheckedCommand<State, Input, Output, Answer> =>
  Object.assign((state: State, input: Output) => run(state, input), { schema, wrapped: run })

type WithSchema = { readonly schema: Schema<unknown, unknown> }

export const hasSchema = (command: object): command is WithSchema => "schema" in command

/**
 * Returns the schema's output, or a promise of it if the schema is asynchronous.
 *
 * @throws InvalidInput if the schema reports issues
 * @throws Refused if the schema ignores a field of the input
 */
export const validate = ({ schema }: WithSchema, given: unknown): unknown => {
  const { input, unread } = track(given)
  const outputOf = (checked: Checked<unknown>): unknown => {
    if (checked.issues !== undefined)
      throw new InvalidInput(checked.issues.map(textOf).join("; "), 400)
    readAll(checked.value)
    const field = unread()
    if (field === undefined) return checked.value
    throw new Refused(`unknown field "${field}": remove it, or add it to the schema`, 400)
  }
  const checked = schema["~standard"].validate(input)
  return checked instanceof Promise ? checked.then(outputOf) : outputOf(checked)
}

/** Its message comes from the schema library, and can differ between the library's versions. */
export class InvalidInput extends Refused {}

/** Like {@link validate}, for Byzantine groups, whose replicas validate while they order. */
export const validateNow = (command: WithSchema, input: unknown): unknown => {
  const output = validate(command, input)
  if (!(output instanceof Promise)) return output
  output.catch(() => {})
  throw new TypeError(
    "in Byzantine mode, a schema must check at once: remove its asynchronous steps"
  )
}

/** A message has room for so many bytes of input. */
const INPUT_BYTES_MAX = 1_000_000

/**
 * Validates a caller's input, and returns it encoded but otherwise unchanged.
 *
 * @throws Refused if the input is invalid or too large
 * @throws NotPlain if the input is not plain data
 */
export const checkInput = async (
  command: object,
  input: unknown,
  isByzantine: boolean
): Promise<Uint8Array> => {
  const bytes = encoded(input)
  if (bytes.length > INPUT_BYTES_MAX) {
    const what = `the input has ${bytes.length} bytes, and may have ${INPUT_BYTES_MAX}`
    throw new Refused(`${what}: make several commands of it`, 413)
  }
  const validating = isByzantine ? validateNow : validate
  await (hasSchema(command) ? validating(command, input) : undefined)
  return bytes
}

const encoded = (input: unknown): Uint8Array => {
  try {
    return encodePlain(input)
  } catch (error) {
    // The encoder calls it `$`.
    throw error instanceof NotPlain ? new NotPlain(error.message.replace("$", "the input")) : error
  }
}

const textOf = ({ message, path = [] }: Issue): string => {
  const place = path.map((part) => String(typeof part === "object" ? part.key : part)).join(".")
  return place === "" ? message : `${place}: ${message}`
}
