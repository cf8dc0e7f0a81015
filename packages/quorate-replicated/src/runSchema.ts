/**
 * Runs an input schema synchronously. Waiting for a schema would reorder calls, and let the caller
 * and the leader reach different verdicts.
 *
 * Invariant: an asynchronous schema fails the call, and leaves no rejection to end the process.
 */

import { isThenable } from "quorate/internal"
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

interface ZodSchema {
  safeParse(input: unknown): { data?: unknown; error?: { issues: ReadonlyArray<Issue> } }
}

/** @throws InvalidStateError if the schema is asynchronous, or else whatever the schema throws */
export const runSchema = (
  schema: InputSchema<unknown, unknown>,
  input: unknown
): ValidationResult<unknown> => {
  const standard = schema["~standard"]
  if (standard.vendor === "zod" && "safeParse" in schema) return runZod(schema as ZodSchema, input)
  const result = standard.validate(input)
  if (isThenable(result)) throw refusePromises([result])
  return result
}

/** Browsers have no such hook, and an unhandled rejection does not end a page. */
const promiseHooks = globalThis.process?.getBuiltinModule?.("node:v8").promiseHooks

/**
 * Zod's Standard Schema interface turns every exception into a promise. Both of its interfaces
 * abandon the promise of an asynchronous check, which only a hook can then reach.
 */
const runZod = (schema: ZodSchema, input: unknown): ValidationResult<unknown> => {
  const promises: Array<PromiseLike<unknown>> = []
  const stop = promiseHooks?.onInit((promise) => promises.push(promise))
  try {
    const { data, error } = schema.safeParse(input)
    return error === undefined ? { value: data } : { issues: error.issues }
  } catch (error) {
    throw promises.length > 0 ? refusePromises([...promises]) : error
  } finally {
    stop?.()
  }
}

const refusePromises = (promises: ReadonlyArray<PromiseLike<unknown>>): Error => {
  for (const promise of promises) promise.then(undefined, () => {})
  return new InvalidStateError(
    "schema returned a promise: schemas must be synchronous; " +
      "make asynchronous checks before the call"
  )
}
