/** How replicas and remote clients expose the commands of a service. */
import type { InputSchema } from "./command.ts"
import type { CallOptions } from "./replica.ts"

/** A caller may omit the input if the command declares none or accepts `undefined`. */
type Method<Input, Result, Options> = undefined extends Input
  ? (input?: Input, options?: Options) => Promise<Awaited<Result>>
  : (input: Input, options?: Options) => Promise<Awaited<Result>>

/** The method that calls a command. */
type Call<Command, Options> = Command extends {
  readonly schema: InputSchema<infer Input, any>
} & ((...args: never) => infer Result)
  ? Method<Input, Result, Options>
  : Command extends (state: never, input: infer Input) => infer Result
    ? Method<Input, Result, Options>
    : never

/** The methods that call a service's commands, by name. */
export type Calls<C, Options = CallOptions> = { readonly [Name in keyof C]: Call<C[Name], Options> }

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
  | {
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
