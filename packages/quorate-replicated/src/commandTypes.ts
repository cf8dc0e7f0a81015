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

/** Creates a method for each command, in an object that inherits no names such as `toString`. */
export const makeCalls = (commands: object, makeCall: (name: string) => unknown): object => {
  const calls = Object.fromEntries(Object.keys(commands).map((name) => [name, makeCall(name)]))
  return Object.setPrototypeOf(calls, null)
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
