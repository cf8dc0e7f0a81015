/**
 * The state of a group has a version, and so has the state that a program expects. While a service
 * is updated, old and new programs run side by side.
 */
import { isRecord } from "./changes.ts"
import { type Box, boxed, runIn } from "./draft.ts"
import { Refused } from "./errors.ts"
import { boxOf, type Machine } from "./machine.ts"
import type { Timed } from "./timed.ts"

/** A program's view of the state, and its commands. */
export interface Program<State> {
  /** The version of the state that its commands take: 1, 2, 3 … */
  readonly version: number
  /** Makes the first state of a new group. */
  readonly initial: () => State
  /** Each takes a state of the version before, and changes it or returns another one. */
  readonly migrate: { readonly [version: number]: (old: any) => unknown }
  readonly commands: { readonly [name: string]: (state: State, input: any) => unknown }
  readonly timed?: Timed<State>
  /** The retention time that this program requests for its callers' idempotency keys. */
  readonly keyTtlMs?: number
  /** Numbers for an operator, by the names of their metrics. */
  readonly gauges?: ((state: State) => Gauges) | undefined
  /** The version before, where instances may lie. Its commands run until `sinceMs`. */
  readonly before?: Program<any>
  readonly sinceMs?: number
  /** Replaces the CPU limit on commands. Only the simulator sets it. */
  readonly guard?: CommandGuard | undefined
}

/** Runs a command, possibly more than once, and throws if the command takes too long. */
export type CommandGuard = <A>(name: string, run: () => A) => A

export type Gauges = { readonly [metric: string]: number }

const older = (lacks: string): Refused =>
  new Refused(`an older version runs the commands, and has no ${lacks}: update all instances`, 503)

/** @throws Refused if this version has no such command, and the caller's has */
export const commandOf = <State>(
  { commands }: Program<State>,
  { name, input }: { readonly name: string; readonly input: unknown }
): ((draft: State) => unknown) => {
  if (!Object.hasOwn(commands, name)) throw older(`"${name}"`)
  return (draft) => commands[name]!(draft, input)
}

/**
 * Watches whether an older program uses all that a newer caller tells. Call `check` once the state
 * has what the command gave it.
 */
export const watched = (input: unknown, name: string) => {
  if (!isRecord(input)) return { input, check: () => {} }
  const unread = new Set(Object.keys(input))
  const get = (of: object, key: PropertyKey): unknown => {
    unread.delete(String(key))
    return Reflect.get(of, key)
  }
  return {
    input: new Proxy(input, { get }),
    /** @throws Refused if the command has ignored something */
    check: () => {
      for (const key of unread) throw older(`"${key}" in the input of "${name}"`)
    }
  }
}

/** A program of which the compiler knows the commands. */
export interface ProgramWith<State, Commands> extends Omit<Program<State>, "commands"> {
  readonly commands: Commands
}

/** @throws Refused if the program is too old for the state */
export const checkVersion = (
  { version }: { readonly version: number },
  machine: Machine<unknown>
): void => {
  if (machine.version <= version) return
  const what = `the state has version ${machine.version}, and this program knows ${version}`
  throw new Refused(`${what}: start the newer program`, 503)
}

/**
 * Returns the state of the group as the program expects it. Nobody can write into it.
 * @throws Refused if the program is too old for it
 */
export const stateFor = <State>(program: Program<State>, machine: Machine<unknown>): State =>
  boxFor(program, machine).state

/** Numbers for an operator. A program that is too old for the state tells none. */
export const gaugesOf = <State>(program: Program<State>, machine: Machine<unknown>): Gauges =>
  machine.version <= program.version ? (program.gauges?.(stateFor(program, machine)) ?? {}) : {}

/** Returns it in a box, for {@link runIn}. */
export const boxFor = <State>(program: Program<State>, machine: Machine<unknown>): Box<State> => {
  checkVersion(program, machine)
  const { version, initial, migrate } = program
  if (machine.version === 0) return boxed(initial())
  let box = boxOf(machine)
  for (let next = machine.version + 1; next <= version; next++) {
    box = runIn(box, (state, draft) => {
      const made = migrate[next]!(state)
      if (made !== undefined) draft.state = made
    }).box
  }
  return box as Box<State>
}
