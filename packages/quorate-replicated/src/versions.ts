/**
 * Versioning and state migration, for rolling upgrades.
 *
 * Both the replicated state and each replica's program have a version. A program includes the
 * programs of its previous versions, and a replica always runs the active version, which matches
 * the state. An upgraded replica thus behaves like an old replica until an operator finalizes the
 * upgrade (see upgrade.ts). The active version rejects any command or input field that it does not
 * know, and any caller whose types do not describe its results.
 */

import { type CheckedInput, declaresFields, hasSchema, validate } from "./command.ts"
import { type ErrorClasses, Refusal, RejectedError, serializeRejection } from "./errors.ts"
import { digestSource, findSubclass, trackReads } from "./inputFields.ts"
import { decodeUnpacked, encodeState, NotSerializableError } from "./internal/pure.ts"
import { type Box, runInBox } from "./state/draft.ts"
import { toReaderView } from "./state/readerView.ts"
import { describeMismatches, digestShape } from "./state/shape.ts"
import { flushPatches, getState, type Machine } from "./stateMachine.ts"

/**
 * The time at which a scheduled command is due, as a date or in milliseconds since the Unix epoch.
 * In an array, the earliest time applies. Return `Infinity` or `[]` if the command is never due.
 */
export type DueTime = number | Date | ReadonlyArray<number | Date>

/** For each scheduled command, a function that returns when the command is due. */
export type Schedules<State> = { readonly [name: string]: (state: State) => DueTime }

/** One version of a service: its initial state, commands and migration. */
export interface Program<State> {
  /** The version of the state's schema, starting at 1. */
  readonly version: number
  /** Creates the initial state of a new group. */
  readonly initial: () => State
  /** The paths in the initial state whose shape may vary. */
  readonly dynamic?: ReadonlyArray<string> | undefined
  /** The preceding version, which stays active until the upgrade is finalized. */
  readonly previous?: Program<any> | undefined
  /** Converts a draft of the state of `previous` to this version's state. */
  readonly migrate?: ((old: any) => unknown) | undefined
  /** The commands, by name. */
  readonly commands: { readonly [name: string]: (state: State, input: any) => unknown }
  /** The queries, by name. */
  readonly queries?: Program<State>["commands"] | undefined
  /** The subclasses of `RejectedError` that callers can recognize. */
  readonly errors?: ErrorClasses | undefined
  /** For each scheduled command, a function that returns when the command is due. */
  readonly scheduled?: Schedules<State>
  /** The retention time that this program requests for its callers' idempotency keys. */
  readonly keyTtlMs?: number
  /** Computes Prometheus gauges from the state, keyed by metric name. */
  readonly gauges?: ((state: State) => Gauges) | undefined
  /** Replaces the CPU limit on commands. Only the simulator sets it. */
  readonly guard?: CommandGuard | undefined
  /** Measures and traces the executions of commands. */
  readonly observe?: ExecutionObserver | undefined
}

/** Wraps one execution of a command. Call it outside `runAtTime`: a tracer reads the clock. */
export type ExecutionObserver = <A>(
  request: { readonly name: string; readonly traceparent?: string | undefined },
  run: () => A
) => A

/** Runs a command, possibly more than once, and throws if the command takes too long. */
export type CommandGuard = <A>(name: string, run: () => A) => A

export type Gauges = { readonly [metric: string]: number }

/** Creates the error for a call that the version that is executing commands cannot understand. */
const unsupportedError = (problem: string): Refusal =>
  new Refusal(
    `the active service version ${problem}: upgrade every replica first, and finalize the upgrade`,
    503
  )

/** The versions whose results and states a caller's types describe. Both bounds are inclusive. */
export interface Versions {
  readonly oldestVersion: number
  readonly version: number
}

export const getVersions = ({ version, previous }: Program<any>): Versions => ({
  oldestVersion: previous === undefined ? version : getVersions(previous).oldestVersion,
  version
})

export const includesVersion = (caller: Versions, version: number): boolean =>
  caller.oldestVersion <= version && version <= caller.version

/** @throws Refusal if the caller would misinterpret the values of the active version */
export const checkCaller = (caller: Versions, active: number): void => {
  if (includesVersion(caller, active)) return
  const hint =
    active > caller.version
      ? "upgrade the caller"
      : 'finalize the upgrade, or give the caller the definition of that version as "previous"'
  const problem = `the service is at version ${active}, but the caller expects ${caller.version}`
  throw new Refusal(`${problem}: ${hint}`, 503)
}

export const findCommand = <State>({ commands }: Program<State>, name: string) =>
  Object.hasOwn(commands, name) ? commands[name] : undefined

/** @throws Refusal if this version lacks the query */
export const getQuery = <State>({ queries = {} }: Program<State>, name: string) => {
  if (!Object.hasOwn(queries, name)) throw unsupportedError(`has no query "${name}"`)
  return queries[name]!
}

/** @throws Refusal if this version lacks the command */
export const getCommand = <State>(program: Program<State>, name: string) => {
  const command = findCommand(program, name)
  if (command === undefined) throw unsupportedError(`has no command "${name}"`)
  return command
}

/** Runs a command or a query, and serializes its rejection while the draft is valid. */
export const invoke = <State>(
  { errors }: Program<State>,
  command: (state: State, input: unknown) => unknown,
  draft: State,
  input: unknown
): unknown => {
  try {
    return command(draft, input)
  } catch (error) {
    throw error instanceof RejectedError ? serializeRejection(error, errors) : error
  }
}

/** Returns a function that decodes a fresh copy of the input, or throws if it is invalid. */
type InputReader = () => unknown

/** Validates an input with this replica's own schema, which can differ from the caller's. */
export const makeInputReader = (
  command: object | undefined,
  { name, input, isValidated }: CheckedInput & { readonly name: string }
): InputReader => {
  if (command === undefined || !hasSchema(command)) return () => decodeUnpacked(input)
  const parse = () => validate(command, decodeUnpacked(input))
  try {
    return copyOutput(parse()) ?? parse
  } catch (error) {
    return () => {
      throw error instanceof RejectedError && isValidated
        ? unsupportedError(`rejects the input of "${name}" (${error.message})`)
        : error
    }
  }
}

/** Returns `undefined` for an output that only the schema can copy, such as a class instance. */
const copyOutput = (output: unknown): InputReader | undefined => {
  try {
    const bytes = encodeState(output)
    if (findSubclass(output) !== undefined) return undefined
    return () => decodeUnpacked(bytes)
  } catch (error) {
    if (error instanceof NotSerializableError) return undefined
    throw error
  }
}

/** Whether the caller's command may use input fields that this replica's command does not know. */
export const mayHaveNewFields = <State>(
  caller: { readonly name: string; readonly version: number; readonly sourceDigest: number },
  program: Program<State>
): boolean =>
  caller.version === program.version
    ? caller.sourceDigest !== digestSource(findCommand(program, caller.name))
    : caller.version > program.version

/**
 * Watches whether a command reads all of its input. Call `check` once the command's changes have
 * been copied into the state, because storing a field counts as reading it.
 *
 * @param request contains the input as the caller sent it
 * @param validInput the schema's output, whose defaults the command is free to ignore
 */
export const watchInput = <State>(
  program: Program<State>,
  request: { readonly name: string; readonly input: Uint8Array },
  validInput: unknown
) => {
  const { name } = request
  const { input, unread } = trackReads(validInput, decodeUnpacked(request.input))
  return {
    input,
    /** @throws RejectedError if the command has ignored a field */
    check: () => {
      const field = unread()
      if (field !== undefined && !declaresFields(findCommand(program, name)!, request.input))
        throw unsupportedError(`ignores field "${field}" in the input of "${name}"`)
    }
  }
}

/** A {@link Program} that preserves the types of its commands. */
export interface TypedProgram<State, Commands> extends Omit<Program<State>, "commands"> {
  /** The commands, by name. */
  readonly commands: Commands
}

interface Versioned {
  readonly name: string
  readonly version?: number
  readonly previous?: { readonly definition: Versioned }
  readonly migrate?: unknown
}

/** @throws TypeError if a definition's `version`, `previous` and `migrate` do not fit together */
export const checkUpgrade = ({ name, version = 1, previous, migrate }: Versioned): void => {
  if (!Number.isInteger(version) || version < 1 || version >= 2 ** 32)
    throw new TypeError(`invalid version ${version}: expected a positive 32-bit integer`)
  if (previous === undefined) {
    if (migrate === undefined) return
    throw new TypeError('missing "previous": set it to the service whose state "migrate" converts')
  }
  const { name: previousName, version: previousVersion = 1 } = previous.definition
  if (previousName !== name)
    throw new TypeError(`invalid "previous": its name is "${previousName}", expected "${name}"`)
  if (version !== previousVersion + 1)
    throw new TypeError(
      `invalid version ${version}: expected ${previousVersion + 1}, the version after "previous"`
    )
  if (typeof migrate !== "function")
    throw new TypeError('missing "migrate": set it to a function that returns the new state')
}

/** Returns the program or the previous program that has this version. */
export const findProgram = (program: Program<any>, version: number): Program<any> | undefined =>
  program.version === version ? program : program.previous && findProgram(program.previous, version)

/** Explains to the operator how to fix a program that lacks the state's version. */
export const formatMissingVersion = ({ version }: Program<any>, missing: number): string => {
  const hint =
    missing > version
      ? "upgrade this replica, because a finalized upgrade cannot be rolled back"
      : `set "previous" and "migrate" in the definition of version ${missing + 1}`
  return `the state has version ${missing}, but this replica runs version ${version}: ${hint}`
}

/** Like {@link findProgram}, but throws `RejectedError` if the program lacks the version. */
export const getProgram = (program: Program<any>, version: number): Program<any> => {
  const found = findProgram(program, version)
  if (found === undefined) throw new Refusal(formatMissingVersion(program, version), 503)
  return found
}

/**
 * Returns the newest version that has a command. Until finalization, a replica can call a command
 * that only a previous version has, such as one of that version's scheduled commands.
 */
export const getCallerProgram = (program: Program<any>, name: string): Program<any> => {
  for (let it: Program<any> | undefined = program; it !== undefined; it = it.previous)
    if (findCommand(it, name) !== undefined) return it
  return program
}

/**
 * Returns the definitions of a command that a local caller's input may satisfy. Until finalization,
 * they include the active version's, because a new required field cannot be used before then.
 */
export const listDefinitions = (
  replica: { readonly program: Program<any>; readonly activeProgram: Program<any> },
  name: string
): ReadonlyArray<object> => [
  ...new Set([replica.program, replica.activeProgram].flatMap((it) => findCommand(it, name) ?? []))
]

/** Evaluates the gauges of the active version, if the program includes that version. */
export const readGauges = (program: Program<any>, machine: Machine<unknown>): Gauges =>
  findProgram(program, machine.version)?.gauges?.(toReaderView(getState(machine))) ?? {}

/**
 * Runs each migration from the machine's version to the program's, and returns the new state.
 * @throws Error if a migration throws, or if its result lacks the shape of its version's state
 */
export const migrateBox = (program: Program<any>, machine: Machine<unknown>): Box<unknown> => {
  let box = flushPatches(machine)
  for (let next = machine.version + 1; next <= program.version; next++) {
    const migrating = getProgram(program, next)
    box = runInBox(box, (old, draft) => {
      draft.state = migrating.migrate!(old) ?? old
    }).box
    const mismatches = describeMismatches(migrating, box.state)
    if (mismatches !== undefined)
      throw new Error(
        `the migrated state does not match the "state" of version ${next}: ${mismatches}; ` +
          `return the whole new state from "migrate". ${DYNAMIC_HINT}`
      )
  }
  return box
}

const DYNAMIC_HINT = 'List maps and unions in "dynamic", and optional fields with a "?" suffix'

/** Returns a message if a stored state lacks the shape that its version's program expects. */
export const describeShapeMismatch = (
  program: Program<any>,
  state: unknown
): string | undefined => {
  const { version } = program
  const mismatches = describeMismatches(program, state)
  if (mismatches === undefined) return undefined
  return (
    `stored state does not match the "state" of version ${version}: ${mismatches}; restore the ` +
    `earlier definition, and make the change in version ${version + 1} with "previous" and ` +
    `"migrate". ${DYNAMIC_HINT}`
  )
}

/**
 * Checks the stored state, unless the group has been running a program with the same shape. A
 * command that deletes a field therefore cannot keep an unchanged program from starting.
 *
 * @param program the program of the active version
 * @throws Error if the state does not have the program's shape
 */
export const checkShape = (program: Program<any>, machine: Machine<unknown>): void => {
  if (machine.version === 0 || machine.shapeDigest === digestShape(program)) return
  const mismatch = describeShapeMismatch(program, getState(machine))
  if (mismatch !== undefined) throw new Error(mismatch)
}
