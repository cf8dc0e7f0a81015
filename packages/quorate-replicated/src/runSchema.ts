/**
 * Runs an input schema synchronously. Waiting for a schema would reorder calls, and let the caller
 * and the leader reach different verdicts.
 *
 * Invariant: an asynchronous schema fails the call, and leaves no rejection to end the process.
 */

import { isThenable } from "./internal/pure.ts"
import { InvalidStateError } from "./state/validState.ts"

/**
 * A validation schema from any library that implements Standard Schema, such as Zod, Valibot or
 * Effect.
 *
 * @source Standard Schema, version 1: https://standardschema.dev
 */
export interface InputSchema<Input, Output> {
  /** The Standard Schema interface, which the schema library implements. */
  readonly "~standard": {
    readonly vendor?: string
    readonly validate: (
      value: unknown
    ) => ValidationResult<Output> | Promise<ValidationResult<Output>>
    readonly types?: { readonly input: Input; readonly output: Output } | undefined
  }
}
type ValidationResult<Output> =
  | { readonly value: Output; readonly issues?: undefined }
  | { readonly issues: ReadonlyArray<Issue> }
export interface Issue {
  readonly message: string
  readonly path?: ReadonlyArray<PropertyKey | { readonly key: PropertyKey }> | undefined
}

type AnySchema = InputSchema<unknown, unknown>
interface ZodSchema {
  safeParse(input: unknown): { data?: unknown; error?: { issues: ReadonlyArray<Issue> } }
}

/** Browsers have no such hook, and an unhandled rejection does not end a page. */
const promiseHooks = globalThis.process?.getBuiltinModule?.("node:v8").promiseHooks

/**
 * Schema libraries abandon the promises of asynchronous callbacks, or mistake them for a passed
 * check. Only a hook can reach those promises.
 *
 * @throws InvalidStateError if the schema creates a promise, or else whatever the schema throws
 */
export const runSchema = (schema: AnySchema, input: unknown): ValidationResult<unknown> => {
  const promises: Array<PromiseLike<unknown>> = []
  const stop = promiseHooks?.onInit((promise) => promises.push(promise))
  try {
    const result = parse(schema, input)
    if (isThenable(result)) promises.push(result)
    else if (promises.length === 0) return result
  } catch (error) {
    if (promises.length === 0) throw error
  } finally {
    stop?.()
  }
  for (const promise of promises) promise.then(undefined, () => {})
  throw new InvalidStateError(
    "schema created a promise: schemas must be synchronous; " +
      "make asynchronous checks before the call"
  )
}

/** Restores an exception that Zod turns into a promise, or Effect into an issue with no path. */
const parse = (schema: AnySchema, input: unknown) => {
  const standard = schema["~standard"]
  if (standard.vendor === "zod" && "safeParse" in schema) {
    const { data, error } = (schema as ZodSchema).safeParse(input)
    return error === undefined ? { value: data } : { issues: error.issues }
  }
  const result = standard.validate(input)
  const issue = standard.vendor === "effect" && "issues" in result ? result.issues?.[0] : undefined
  if (issue !== undefined && issue.path === undefined) throw new Error(issue.message)
  return result
}
