/**
 * Versioning and state migration, for rolling upgrades.
 *
 * Both the replicated state and each replica's program have a version, and during an upgrade old
 * and new programs run side by side. A newer program migrates a private view of an older state. An
 * older program rejects a newer state, and any command or input field that it does not know.
 */
import { decodeState, encodeState } from "../../src/state/stateCodec.ts"
import { hasSchema, validate } from "./command.ts"
import { type ErrorClasses, RejectedError, serializeRejection } from "./errors.ts"
import { digestSource, trackReads } from "./inputFields.ts"
import { type Box, makeBox, runInBox } from "./state/draft.ts"
import { flushPatches, type Machine } from "./stateMachine.ts"

/**
 * The time at which a scheduled command is due, as a date or in milliseconds since the Unix epoch.
 * In an array, the earliest time applies. Return `Infinity` or `[]` if the command is never due.
 */
export type DueTime = number | Date | ReadonlyArray<number | Date>

/** For each scheduled command, a function that returns when the command is due. */
export type Schedules<State> = { readonly [name: string]: (state: State) => DueTime }

/** One version of a service: its initial state, commands and migrations. */
export interface Program<State> {
  /** The version of the state's schema, starting at 1. */
  readonly version: number
  /** Creates the initial state of a new group. */
  readonly initial: () => State
  /**
   * The migrations, keyed by the version that they produce. Each migration mutates the previous
   * version's state or returns a new state.
   */
  readonly migrate: { readonly [version: number]: (old: any) => unknown }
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
  /** In Byzantine mode, the previous version, whose commands run until `activeFromMs`. */
  readonly previous?: Program<any>
  /** The time at which this version takes effect, in milliseconds since the Unix epoch. */
  readonly activeFromMs?: number
  /** Replaces the CPU limit on commands. Only the simulator sets it. */
  readonly guard?: CommandGuard | undefined
  /** Measures and traces the executions of commands. */
  readonly observe?: ExecutionObserver | undefined
}

/**
 * Wraps one execution of a command. Call it outside the command's clock and random numbers: a
 * tracer uses both, and a replica whose tracer drew the command's random numbers would diverge.
 *
 * @param getError returns the command's error, if `run` returns that error instead of throwing it
 */
export type ExecutionObserver = <A>(
  request: { readonly name: string; readonly traceparent?: string | undefined },
  run: () => A,
  getError?: (result: A) => Error | undefined
) => A

/** Runs a command, possibly more than once, and throws if the command takes too long. */
export type CommandGuard = <A>(name: string, run: () => A) => A

export type Gauges = { readonly [metric: string]: number }

/** Creates the error for a call that the version that is executing commands cannot understand. */
const unsupportedError = (problem: string): RejectedError =>
  new RejectedError(`the active service version ${problem}: upgrade every replica first`, 503)

export const findCommand = <State>({ commands }: Program<State>, name: string) =>
  Object.hasOwn(commands, name) ? commands[name] : undefined

/** @throws RejectedError if this version lacks the command that the caller invoked */
export const bindCommand = <State>(
  program: Program<State>,
  { name, input }: { readonly name: string; readonly input: unknown }
): ((draft: State) => unknown) => {
  const command = findCommand(program, name)
  if (command === undefined) throw unsupportedError(`has no command "${name}"`)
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
  if (command === undefined || !hasSchema(command)) return () => decodeState(input)
  const valid = (output: unknown): InputReader => {
    const bytes = encodeState(output)
    return () => decodeState(bytes)
  }
  const invalid =
    (error: unknown): InputReader =>
    () => {
      throw error instanceof RejectedError
        ? unsupportedError(`rejects the input of "${name}" (${error.message})`)
        : error
    }
  try {
    const output = validate(command, decodeState(input))
    return output instanceof Promise ? output.then(valid).catch(invalid) : valid(output)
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
 */
export const watchInput = (rawInput: unknown, name: string) => {
  const { input, unread } = trackReads(rawInput)
  return {
    input,
    /** @throws RejectedError if the command has ignored a field */
    check: () => {
      const field = unread()
      if (field !== undefined)
        throw unsupportedError(`ignores field "${field}" in the input of "${name}"`)
    }
  }
}

/** A {@link Program} that preserves the types of its commands. */
export interface TypedProgram<State, Commands> extends Omit<Program<State>, "commands"> {
  /** The commands, by name. */
  readonly commands: Commands
}

/** @throws RejectedError if the program is too old for the state */
export const checkVersion = (
  { version }: { readonly version: number },
  machine: Machine<unknown>
): void => {
  if (machine.version <= version) return
  const cause = `the state has version ${machine.version}, but this replica runs version ${version}`
  throw new RejectedError(`${cause}: upgrade this replica`, 503)
}

/**
 * Returns the immutable state, migrated to the program's version. The migration is not committed.
 * @throws RejectedError if the program is too old for the state
 */
export const getMigratedState = <State>(
  program: Program<State>,
  machine: Machine<unknown>
): State => migrateBox(program, machine).state

/** Evaluates the service's gauges. A program that is too old for the state reports none. */
export const readGauges = <State>(program: Program<State>, machine: Machine<unknown>): Gauges =>
  machine.version <= program.version
    ? (program.gauges?.(getMigratedState(program, machine)) ?? {})
    : {}

/** Like {@link getMigratedState}, but returns the state in a box for {@link runInBox}. */
export const migrateBox = <State>(
  program: Program<State>,
  machine: Machine<unknown>
): Box<State> => {
  checkVersion(program, machine)
  const { version, initial, migrate } = program
  if (machine.version === 0) return makeBox(initial())
  let box = flushPatches(machine)
  for (let next = machine.version + 1; next <= version; next++) {
    box = runInBox(box, (state, draft) => {
      const migrated = migrate[next]!(state)
      if (migrated !== undefined) draft.state = migrated
    }).box
  }
  return box as Box<State>
}
