/** How replicas and remote clients expose the commands of a service. */

import type { CallOptions } from "./replica.ts"
import type { InputSchema } from "./runSchema.ts"

/** A caller may omit the input if the command declares none or accepts `undefined`. */
type Method<Input, Result, Options> = undefined extends Input
  ? (input?: Input, options?: Options) => Promise<Awaited<Result>>
  : (input: Input, options?: Options) => Promise<Awaited<Result>>

/** The result of a command in each of the versions that `C` is a union of. */
type ResultOf<C, Name> = C extends unknown
  ? C[Name & keyof C] extends (...args: never) => infer Result
    ? Name extends keyof C
      ? Result
      : never
    : never
  : never

/** The method that calls a command. */
type Call<Command, Result, Options> = Command extends {
  readonly schema: InputSchema<infer Input, any>
}
  ? Method<Input, Result, Options>
  : Command extends (state: never, input: infer Input) => unknown
    ? Method<Input, Result, Options>
    : never

/**
 * The methods that call a service's commands or queries, by name.
 * @typeParam Older the commands of the previous versions, one of which runs until finalization
 */
export type Calls<C, Older = never, Options = CallOptions> = {
  readonly [Name in keyof C]: Call<C[Name], ResultOf<C | Older, Name>, Options>
}

/** The types that callers see of one version of a service. */
export interface ServiceTypes<State = any, C = any, Q = any> {
  /** The replicated state. */
  readonly state: State
  /** The commands, by name. */
  readonly commands: C
  /** The queries, by name. */
  readonly queries: Q
}

export type MakeCall = (name: string) => (input: any, options?: CallOptions) => Promise<unknown>

/**
 * Creates a method for each command, in an object that inherits no names such as `toString`. If the
 * commands are unknown, the object has a method for every name.
 */
export const makeCalls = (commands: object | undefined, makeCall: MakeCall): object => {
  const names = commands === undefined ? ["then"] : Object.keys(commands)
  const calls: Record<string, unknown> = Object.fromEntries(names.map((it) => [it, makeCall(it)]))
  // `await` takes an object with a `then` method for a promise, and passes it a callback. A
  // function is not a valid input, so that call cannot be meant for the command.
  const then = (input: unknown, options?: CallOptions) => {
    if (typeof input !== "function") return makeCall("then")(input, options)
    setThen(undefined)
    input(calls)
    setThen(then)
    return undefined
  }
  const setThen = (then: unknown): void => void Object.assign(calls, { then })
  if (names.includes("then")) setThen(then)
  const get = (_: object, name: string | symbol) =>
    typeof name === "string" ? makeCall(name) : undefined
  return Object.setPrototypeOf(calls, commands ? null : new Proxy(Object.create(null), { get }))
}

/** An event in the change feed: a committed command, or a `reset` to the current state. */
export type CommandEvent<State, C> =
  | {
      /** The log index of the last command that `reset` reflects. */
      readonly index: number
      /** The event's position in the change feed. Pass it to `changes` to resume after it. */
      readonly position: string
      /**
       * The current state, which replaces everything that you derived from earlier events. It is
       * present only if the feed could not continue from the previous position, or if the state
       * has been migrated.
       */
      readonly reset: State
    }
  | ExecutedEvent<C>

type ExecutedEvent<C> = C extends unknown
  ? {
      readonly [Name in keyof C]: {
        /** The command's log index. */
        readonly index: number
        /** The event's position in the change feed. Pass it to `changes` to resume after it. */
        readonly position: string
        readonly reset?: undefined
        /** The name of the command. */
        readonly command: Name
        /** The value that the command returned. */
        readonly result: C[Name] extends (...args: never) => infer Result ? Result : never
      }
    }[keyof C]
  : never
