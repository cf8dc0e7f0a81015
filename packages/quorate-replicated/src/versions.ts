/**
 * Versioning and state migration, for rolling upgrades.
 *
 * Both the replicated state and each replica's program have a version. A program includes the
 * programs of its previous versions, and a replica always runs the active version, which matches
 * the state. An upgraded replica thus behaves like an old replica until an operator finalizes the
 * upgrade (see upgrade.ts). The active version rejects any command or input field that it does not
 * know.
 */

import { decodeUnpacked, encodeState, isThenable } from "quorate/internal"
import { checkInput, declaresFields, hasSchema, validate } from "./command.ts"
import { type ErrorClasses, RejectedError, serializeRejection } from "./errors.ts"
import { digestSource, trackReads } from "./inputFields.ts"
import { type Box, runInBox } from "./state/draft.ts"
import { findShapeMismatches, formatMismatches } from "./state/shape.ts"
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
  /** The preceding version, which stays active until the upgrade is finalized. */
  readonly previous?: Program<any> | undefined
  /** Converts a draft of the state of `previous` to this version's state. */
  readonly migrate?: ((old: any) => unknown) | undefined
  /** The commands, by name. */
  readonly commands: { readonly [name: string]: (state: State, input: any) => unknown }
  /** The subclasses of `RejectedError` that callers can recognize. */
  readonly errors?: ErrorClasses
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
const unsupportedError = (problem: string): RejectedError =>
  new RejectedError(
    `the active service version ${problem}: upgrade every replica first, and finalize the upgrade`,
    503
  )

export const findCommand = <State>({ commands }: Program<State>, name: string) =>
  Object.hasOwn(commands, name) ? commands[name] : undefined

/** @throws RejectedError if this version lacks the command */
export const getCommand = <State>(program: Program<State>, name: string) => {
  const command = findCommand(program, name)
  if (command === undefined) throw unsupportedError(`has no command "${name}"`)
  return command
}

/** @throws RejectedError if this version lacks the command that the caller invoked */
export const bindCommand = <State>(
  program: Program<State>,
  { name, input }: { readonly name: string; readonly input: unknown }
): ((draft: State) => unknown) => {
  const command = getCommand(program, name)
  return (draft) => {
    try {
      return command(draft, input)
    } catch (error) {
      throw error instanceof RejectedError ? serializeRejection(error, program.errors) : error
    }
  }
}

/** Returns a function that decodes a fresh copy of the input, or throws if it is invalid. */
type InputReader = () => unknown

/**
 * Validates an input with this replica's own schema, which can differ from the caller's. The result
 * is a promise only if the schema is asynchronous. Always returning a promise would delay validated
 * calls, and calls without a schema could then overtake them.
 */
export const makeInputReader = <State>(
  program: Program<State>,
  { name, input }: { readonly name: string; readonly input: Uint8Array }
): InputReader | Promise<InputReader> => {
  const command = findCommand(program, name)
  if (command === undefined || !hasSchema(command)) return () => decodeUnpacked(input)
  const valid = (output: unknown): InputReader => {
    const bytes = encodeState(output)
    return () => decodeUnpacked(bytes)
  }
  const invalid =
    (error: unknown): InputReader =>
    () => {
      throw error instanceof RejectedError
        ? unsupportedError(`rejects the input of "${name}" (${error.message})`)
        : error
    }
  try {
    const output = validate(command, decodeUnpacked(input))
    return isThenable(output) ? output.then(valid).catch(invalid) : valid(output)
  } catch (error) {
    return invalid(error)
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
  if (found === undefined) throw new RejectedError(formatMissingVersion(program, version), 503)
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
 * Validates and encodes a local caller's input. Until finalization, an input that only the active
 * version accepts is valid too, because a new required field cannot be used before then.
 */
export const checkCallerInput = (
  replica: { readonly program: Program<any>; readonly activeProgram: Program<any> },
  name: string,
  input: unknown
): Promise<Uint8Array> => {
  const [own, active] = [replica.program, replica.activeProgram].map((it) => findCommand(it, name))
  const checked = checkInput(own!, input)
  if (active === undefined || active === own) return checked
  return checked.catch(() => checkInput(active, input))
}

/** Evaluates the gauges of the active version, if the program includes that version. */
export const readGauges = (program: Program<any>, machine: Machine<unknown>): Gauges =>
  findProgram(program, machine.version)?.gauges?.(getState(machine)) ?? {}

/**
 * Runs each migration from the machine's version to the program's, and returns the new state.
 * @throws Error if a migration throws, or if its result lacks the shape of its version's state
 */
export const migrateBox = (program: Program<any>, machine: Machine<unknown>): Box<unknown> => {
  let box = flushPatches(machine)
  for (let next = machine.version + 1; next <= program.version; next++) {
    const { migrate, initial, previous } = getProgram(program, next)
    // A mismatch that already existed in the old version must not block the upgrade.
    const inherited = findShapeMismatches(previous!.initial(), box.state)
    box = runInBox(box, (old, draft) => {
      draft.state = migrate!(old) ?? old
    }).box
    const added = findShapeMismatches(initial(), box.state).filter((it) => !inherited.includes(it))
    if (added.length > 0)
      throw new Error(
        `the migrated state does not match the "state" of version ${next}: ` +
          `${formatMismatches(added)}; return the whole new state from "migrate"`
      )
  }
  return box
}

/**
 * Returns a message if the stored state lacks the shape that its version's program expects. The
 * replica starts anyway, because a false alarm would otherwise stop every replica of a healthy
 * group from restarting.
 */
export const describeShapeMismatch = (
  { version, initial }: Program<any>,
  state: unknown
): string | undefined => {
  const mismatches = findShapeMismatches(initial(), state)
  if (mismatches.length === 0) return undefined
  return (
    `stored state does not match the "state" of version ${version}: ` +
    `${formatMismatches(mismatches)}; commands may corrupt it, so restore the earlier ` +
    `definition, and make the change in version ${version + 1} with "previous" and "migrate"`
  )
}
