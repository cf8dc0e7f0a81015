/**
 * The errors of a replicated service, and the wire form of a command's error.
 *
 * Invariant: a command's caller receives an error that {@link toError} has built from a
 * {@link Failure}, even in the leader's process. The error thus cannot depend on which replica is
 * the leader.
 */
import type { Code } from "quorate"
import { findSubclass } from "./inputFields.ts"
import { decodeState, encodeState, HTTP_STATUS } from "./internal/pure.ts"

/**
 * The error for a call that was rejected and did not change the state. Throw it from a command to
 * reject the call; every caller receives the same message, code, status code and data. Quorate also
 * uses it, for example for invalid input (`invalid_argument`) and for a full state
 * (`resource_exhausted`). If a command throws anything else, the caller receives a generic `Error`,
 * and the exception goes to the replica's `logger`.
 *
 * Callers also receive the public properties of a subclass. For `instanceof` to recognize the
 * subclass, list it in the service's `errors`.
 *
 * @typeParam Data the type of `data`
 * @example
 * ```ts
 * import { RejectedError } from "quorate-replicated"
 *
 * const withdraw = (account: { balance: number }, amount: number) => {
 *   const { balance } = account
 *   if (amount > balance) {
 *     throw new RejectedError("insufficient funds", "failed_precondition", { balance })
 *   }
 *   account.balance -= amount
 * }
 * ```
 */
export class RejectedError<Data = unknown> extends Error {
  /** Identifies the error in a union, for example for Effect's `catchTag`. */
  readonly _tag = "RejectedError"
  /** The Connect error code. */
  readonly code: Code
  /** The HTTP status code for this error. Fastify and Express use it automatically. */
  readonly statusCode: number
  /** The details that the command attached, if any. */
  declare readonly data: Data
  /** If the input violates the command's schema, the first violations: up to 100, or 16 KiB. */
  declare readonly issues?: ReadonlyArray<ValidationIssue>

  /**
   * Creates a rejection.
   *
   * @param message the reason, of which the caller receives up to 4,096 characters
   * @param code a Connect error code or an HTTP status code, from which the error derives the
   * other; `"aborted"` (409) by default
   * @param data details for the caller: plain data of up to 16,384 bytes
   */
  constructor(message: string, code: Code | number = "aborted", data?: Data) {
    super(message)
    this.code = typeof code === "number" ? fromHttpStatus(code) : code
    this.statusCode = typeof code === "number" ? code : (HTTP_STATUS[code] ?? HTTP_STATUS.aborted)
    if (data !== undefined) this.data = data
  }
}

/**
 * One violation of a command's input schema.
 * @inline
 */
export interface ValidationIssue {
  /** The keys and array indexes that lead from the input to the invalid value. */
  readonly path: ReadonlyArray<string | number>
  /** The schema library's description of the violation. */
  readonly message: string
}

/** Subclasses of {@link RejectedError}, by name. */
export type ErrorClasses = {
  readonly [name: string]: abstract new (...args: never) => RejectedError
}

const fromHttpStatus = (status: number): Code =>
  CODE_BY_HTTP_STATUS[status] ?? (status < 500 ? "failed_precondition" : "internal")
const CODE_BY_HTTP_STATUS: { readonly [status: number]: Code } = {
  400: "invalid_argument",
  401: "unauthenticated",
  403: "permission_denied",
  404: "not_found",
  409: "aborted",
  413: "resource_exhausted",
  422: "invalid_argument",
  429: "resource_exhausted",
  499: "canceled",
  501: "unimplemented",
  503: "unavailable",
  504: "deadline_exceeded",
  507: "resource_exhausted"
}

/**
 * Refuses one attempt of a call for a reason that may pass, such as an overload. Unlike a command's
 * rejection, a refusal is not the outcome of an idempotency key, so another attempt can execute.
 */
export class Refusal extends RejectedError {}

/**
 * Returns the error for a refused attempt. `RejectedError` would promise that the call had no
 * effect, which is unknown if there may have been another attempt. That is always the case with an
 * idempotency key, which any process may have sent before.
 */
export const toRefusalError = (name: string, refusal: Error, mayBeRetry: boolean): Error =>
  mayBeRetry
    ? makeUnknownError(
        name,
        `an earlier attempt may execute, but this one failed: ${refusal.message}`
      )
    : refusal

/** Returns the error for a call whose outcome an immediate retry would not reveal either. */
export const makeUnknownError = (name: string, reason: string): OutcomeUnknownError =>
  new OutcomeUnknownError(`outcome of command "${name}" is unknown: ${reason}`, { cause: reason })

/**
 * A replica refused to execute a call, because its history of recent calls no longer reaches back
 * far enough to show whether an earlier attempt was executed.
 */
export class HistoryExpiredError extends Error {}

/**
 * The error for a call that timed out or was interrupted before its result arrived, or whose retry
 * was refused, for example by an overloaded replica. The command may have been executed, or may be
 * executed later. To retry safely, pass the same idempotency key with every attempt.
 *
 * @example
 * ```ts
 * import { type CallOptions, OutcomeUnknownError } from "quorate-replicated"
 *
 * declare const commands: { add: (amount: number, options?: CallOptions) => Promise<number> }
 *
 * const options = { idempotencyKey: crypto.randomUUID() }
 * const total = await commands.add(2, options).catch((error) => {
 *   if (error instanceof OutcomeUnknownError) return commands.add(2, options)
 *   throw error
 * })
 * ```
 */
export class OutcomeUnknownError extends Error {
  /** Identifies the error in a union, for example for Effect's `catchTag`. */
  readonly _tag = "OutcomeUnknownError"
  /** The Connect error code, which is always `unknown`. */
  readonly code = "unknown"
  /** The HTTP status code for this error: 504 (Gateway Timeout). */
  readonly statusCode = 504
}

const BRAND_PREFIX = "quorate-replicated: error "

/**
 * Makes `instanceof` accept instances of every class with the same brand. Bundlers and hot
 * reloading evaluate modules more than once, and each evaluation creates new classes.
 */
const brand = (type: { readonly prototype: object }, name: string): void => {
  Object.defineProperty(type.prototype, Symbol.for(BRAND_PREFIX + name), { value: true })
}
function hasInstance(this: { readonly prototype: object }, value: unknown): boolean {
  if (Object.prototype.isPrototypeOf.call(this.prototype, value as object)) return true
  return Object.getOwnPropertySymbols(this.prototype).some(
    (key) => Symbol.keyFor(key)?.startsWith(BRAND_PREFIX) && key in Object(value)
  )
}
for (const [name, type] of Object.entries({ RejectedError, OutcomeUnknownError })) {
  Object.defineProperty(type.prototype, "name", { value: name, writable: true })
  Object.defineProperty(type, Symbol.hasInstance, { value: hasInstance })
  brand(type, name)
}

/** @throws TypeError unless every class extends {@link RejectedError} */
export const declareErrors = (service: string, classes: ErrorClasses = {}): ErrorClasses => {
  for (const [name, type] of Object.entries(classes)) {
    if (!(type?.prototype instanceof RejectedError))
      throw new TypeError(`invalid "errors.${name}": expected a subclass of RejectedError`)
    brand(type, `${service}.${name}`)
  }
  return classes
}

/** A command's error, in the form that messages carry. */
export interface Failure {
  readonly message: string
  /** The status code of a `RejectedError`, or 0 for any other error. */
  readonly statusCode: number
  /** The code of a `RejectedError`. */
  readonly code?: string
  /** The name under which the service declares the error's class. */
  readonly type?: string
  /** The error's other properties, such as `data`, encoded as one object. */
  readonly fields?: Uint8Array
}

/** A longer message is truncated. */
const MESSAGE_LENGTH_MAX = 4_096
/** The maximum size of `Failure.fields`. */
export const FIELDS_BYTES_MAX = 16_384
/** The properties that are sent separately, or that may be confidential. */
const NOT_FIELDS = new Set(["_tag", "message", "statusCode", "code", "stack", "cause"])

/** A rejection that has been serialized, so that it no longer refers to a command's draft. */
export class SerializedRejection extends RejectedError {
  readonly failure: Failure
  constructor(failure: Failure) {
    super(failure.message, failure.statusCode)
    this.failure = failure
  }
}

/**
 * Returns an error that carries the wire form of a rejection. Call it while the command's draft is
 * valid, because the rejection's data may include parts of the draft.
 *
 * @throws if the rejection has an invalid status code, or a property that is not plain data
 */
export const serializeRejection = (error: RejectedError, classes?: ErrorClasses): RejectedError =>
  new SerializedRejection(toFailure(error, classes))

/** Serializes an error. Pass exceptions through {@link hideException} first. */
export const toFailure = (error: Error, classes: ErrorClasses = {}): Failure => {
  if (error instanceof SerializedRejection) return error.failure
  const message = toText(error.message)
  if (!(error instanceof RejectedError)) return { message, statusCode: 0 }
  const { statusCode } = error
  if (!Number.isInteger(statusCode) || statusCode < 100 || statusCode > 599)
    throw new TypeError(`invalid status code ${statusCode}: expected an integer from 100 to 599`)
  const own = Object.entries(error).filter(([key]) => !NOT_FIELDS.has(key))
  const subclass = findSubclass(own)
  if (subclass !== undefined) throw new TypeError(`the error's data contains ${subclass}`)
  const fields = own.length > 0 ? encodeState(Object.fromEntries(own)) : undefined
  if (fields !== undefined && fields.length > FIELDS_BYTES_MAX) {
    const problem = `error data is too large: ${fields.length} bytes (limit: ${FIELDS_BYTES_MAX})`
    return toFailure(new RejectedError(`${problem}; attach less data to the error`, 413))
  }
  const type = findType(error, classes)
  const code = toText(error.code)
  return { message, statusCode, code, ...(type && { type }), ...(fields && { fields }) }
}

/** Protobuf strings cannot contain lone surrogates, so local callers must not see them either. */
const toText = (value: unknown): string => String(value).slice(0, MESSAGE_LENGTH_MAX).toWellFormed()

/** Returns the name of the most specific declared class of an error. */
const findType = (error: object, classes: ErrorClasses): string | undefined => {
  const prototype = Object.getPrototypeOf(error)
  if (prototype === null) return undefined
  const type = Object.keys(classes).find((name) => classes[name]!.prototype === prototype)
  return type ?? findType(prototype, classes)
}

/** Builds the error that a caller receives. An undeclared class is preserved only as `name`. */
export const toError = (failure: Failure, classes: ErrorClasses | undefined): Error => {
  const { message, statusCode, code, type, fields } = failure
  if (statusCode === 0) return new Error(message)
  const isDeclared = type && classes !== undefined && Object.hasOwn(classes, type)
  // Skip the subclass's constructor, whose parameters are unknown.
  const target = isDeclared ? classes[type]! : RejectedError
  const error: RejectedError = Reflect.construct(RejectedError, [message, statusCode], target)
  if (type) Object.defineProperty(error, "name", { value: type, writable: true })
  return Object.assign(error, code && { code }, fields?.length && decodeState(fields))
}

/** Receives an exception of the service's code, and a line that says where it occurred. */
export type ExceptionHandler = (line: string, thrown: unknown) => void

/**
 * Returns the error that a caller may see when the service's code has thrown. A `RejectedError` is
 * deliberate and passes. Any other value goes to `warn`, and the caller receives a fixed message.
 * This also applies to a caller in the same process, because web frameworks send an error's message
 * to the end user.
 */
export const hideException = (
  kind: "command" | "query",
  name: string,
  thrown: unknown,
  warn: ExceptionHandler
): Error => {
  try {
    if (thrown instanceof RejectedError) return serializeRejection(thrown)
  } catch (error) {
    return hideException(kind, name, new TypeError("invalid rejection", { cause: error }), warn)
  }
  // A faulty client can choose the name, and must not be able to forge or flood log entries.
  const escaped = JSON.stringify(name.slice(0, NAME_LENGTH_MAX)).slice(1, -1)
  warn(`${kind} ${UNEXPECTED_ERROR}: ${escaped}`, thrown)
  return new Error(`${kind} "${name}" failed with an internal error; see the replicas' logs`)
}
const NAME_LENGTH_MAX = 200
export const UNEXPECTED_ERROR = "threw an unexpected error"
