/** `quorate/replicated` for programs with Effect. */
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { OutcomeUnknownError, RejectedError } from "./errors.ts"
import type { CallOptions } from "./replica.ts"
import type { Commands, Replica, ReplicatedService } from "./replicated.ts"
import type { StartOptions } from "./startOptions.ts"

type EffectCommand<Call> = Call extends (
  input: infer Input,
  options?: CallOptions
) => Promise<infer Result>
  ? (
      input: Input,
      options?: CallOptions
    ) => Effect.Effect<Result, RejectedError | OutcomeUnknownError>
  : never

/** Its commands fail with `RejectedError` or `OutcomeUnknownError`. Any other error is a defect. */
export interface EffectReplica<State, C> {
  readonly run: { readonly [Name in keyof C]: EffectCommand<Replica<State, C>[Name]> }
  readonly node: Replica<State, C>
}

/** Starts an instance, which stops when the scope ends. Fails with the reason if it cannot. */
export const acquire = <State, C extends Commands<State>>(
  service: ReplicatedService<State, C>,
  options: StartOptions
): Effect.Effect<EffectReplica<State, C>, Error, Scope.Scope> =>
  Effect.acquireRelease(
    Effect.tryPromise({
      try: async (signal) => {
        const signals = options.signal === undefined ? [signal] : [signal, options.signal]
        const node = await service.start({ ...options, signal: AbortSignal.any(signals) })
        if (signal.aborted) await node.stop()
        return node
      },
      catch: (error) => error as Error
    }),
    (node) => Effect.promise(() => node.stop()),
    // The others may come days later.
    { interruptible: true }
  ).pipe(Effect.map((node) => ({ node, run: toEffectCommands(service, node) })))

const toEffectCommands = <State, C extends Commands<State>>(
  { program }: ReplicatedService<State, C>,
  node: Replica<State, C>
) => {
  const calls = node as Record<string, (input: unknown, options?: CallOptions) => Promise<unknown>>
  const effects = Object.keys(program.commands).map((name) => [
    name,
    (input: unknown, options?: CallOptions) =>
      Effect.tryPromise({
        try: () => calls[name]!(input, options),
        catch: (error) => error
      }).pipe(
        Effect.catch((error) =>
          error instanceof RejectedError || error instanceof OutcomeUnknownError
            ? Effect.fail(error)
            : Effect.die(error)
        )
      )
  ])
  return Object.fromEntries(effects) as EffectReplica<State, C>["run"]
}
