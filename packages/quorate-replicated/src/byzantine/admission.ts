/**
 * Keeps input that some replicas do not understand out of the log of a Byzantine group.
 *
 * In Byzantine mode every replica executes every command, so replicas with different code under one
 * version number would diverge. Each replica therefore checks a request before it votes to commit
 * it, and halts if a quorum commits a request that fails its check.
 *
 * Invariant: {@link findMismatch} depends only on the request and the program (one version of the
 * service's code). Every committed request has passed the check at some correct replica, and so it
 * also passes at all replicas with the same code. No client can therefore make those replicas halt.
 */
import type { CommandRequest } from "../../../../gen/replicated/v1/replicated_pb.ts"
import { CallError } from "../../../../src/client/effect/CallError.ts"
import { decodeState, encodeState, NotSerializableError } from "../../../../src/state/stateCodec.ts"
import { declaresFields, hasSchema, validateSync } from "../command.ts"
import { runDeterministic } from "../deterministic.ts"
import { type ExceptionHandler, hideException } from "../errors.ts"
import { digestCall } from "../idempotency.ts"
import { getFieldNames, mentionsField } from "../inputFields.ts"
import { findCommand, getCallerProgram, type Program } from "../versions.ts"

type CheckedRequest = Pick<CommandRequest, "name" | "input" | "version" | "fields" | "timeMs">

const isValidInput = (command: object, input: Uint8Array): boolean => {
  try {
    if (hasSchema(command)) validateSync(command, decodeState(input))
    return true
  } catch {
    return false
  }
}

/** Returns what a replica needs to know about the caller's program to check a request. */
export const describeCaller = (program: Program<any>, name: string, input: Uint8Array) => {
  const caller = getCallerProgram(program, name, (command) => isValidInput(command, input))
  const command = findCommand(caller, name)
  const fields = [...getFieldNames(decodeState(input))].filter(
    (field) => command && mentionsField(command, field)
  )
  return { version: caller.version, fields, timeMs: Date.now() }
}

/**
 * Returns why this replica cannot interpret a request, or `undefined` if it can. The request is
 * checked against this replica's code for the caller's version. If the replica has no code for that
 * version, the request passes: the command will run under the group's active version, where every
 * replica treats it identically.
 */
export const findMismatch = (
  program: Program<any>,
  request: CheckedRequest,
  warn: ExceptionHandler
): string | undefined => {
  const { name, version } = request
  if (name === "") return undefined
  if (program.version !== version)
    return program.previous && findMismatch(program.previous, request, warn)
  const command = findCommand(program, name)
  if (command === undefined) return `unknown command ${quote(name)}`
  const field = request.fields.find((field) => !mentionsField(command, field))
  // A field that the schema declares is known, even if the command's code never mentions it.
  const isDeclared = () =>
    runDeterministic(request.timeMs, "", () => declaresFields(command, request.input))
  if (field !== undefined && !isDeclared())
    return `unknown field ${quote(field)} in the input of "${name}"`
  if (!hasSchema(command)) return undefined
  try {
    // A schema may read the clock, which must not make replicas disagree.
    runDeterministic(request.timeMs, "", () => validateSync(command, decodeState(request.input)))
    return undefined
  } catch (error) {
    const isMalformed = error instanceof NotSerializableError
    const { message } = isMalformed ? error : hideException("schema", name, error, warn)
    return `invalid input of "${name}": ${message.slice(0, TEXT_MAX)}`
  }
}

/**
 * Like {@link findMismatch}, but for a committed request, so a mismatch halts the replica.
 *
 * An upgraded program contains a new build of the previous version, in which a bundler may have
 * renamed variables. The fields are not checked against that source text, because a client could
 * otherwise list a variable of the old build, and halt every upgraded replica that replays the log.
 */
export const recheck: typeof findMismatch = (program, request, warn) =>
  findMismatch(
    program,
    request.version === program.version ? request : { ...request, fields: [] },
    warn
  )

const TEXT_MAX = 200
const quote = (text: string): string => JSON.stringify(text.slice(0, TEXT_MAX))

/** Returns the reason that a replica gave, if the call failed because replicas rejected it. */
export const getRejection = (error: unknown): string | undefined =>
  error instanceof CallError && error.code === "invalid_argument"
    ? error.outcomes.find(({ code }) => code === "invalid_argument")?.detail
    : undefined

const SHAPES_MAX = 1_024

/**
 * Returns a function that asks the replicas whether they would accept a request, before the request
 * is submitted. The function resolves with their reason if they would not. An acceptance is cached
 * for each combination of command name and input fields.
 *
 * Asking first gives the caller a definite rejection. If the request were submitted instead, it
 * would stay pending at any replica that accepts it, and could commit after the rest are upgraded.
 *
 * @param ask sends the request as a read, which replicas check but do not execute
 */
export const makePreflight = (ask: (request: CheckedRequest) => Promise<unknown>) => {
  const accepted = new Set<string>()
  return async (request: CheckedRequest): Promise<string | undefined> => {
    const shape = digestCall(
      request.name,
      encodeState([...getFieldNames(decodeState(request.input))].sort())
    )
    if (accepted.has(shape)) return undefined
    try {
      await ask(request)
    } catch (error) {
      return getRejection(error)
    }
    if (accepted.size === SHAPES_MAX) accepted.clear()
    accepted.add(shape)
    return undefined
  }
}
