/** `quorate/replicated` for programs with Effect. */
import * as Effect from "effect/Effect"
import type * as Scope from "effect/Scope"
import { OutcomeUnknown, Refused } from "./errors.ts"
import type { CallOptions } from "./replica.ts"
import type { Commands, Node, Replicated, StartOptions } from "./replicated.ts"

type Run<Call> = Call extends (input: infer Input, options?: CallOptions) => Promise<infer Answer>
  ? (input: Input, options?: CallOptions) => Effect.Effect<Answer, Refused | OutcomeUnknown>
  : never

/** Its commands fail with `Refused` or `OutcomeUnknown`. Any other error is a defect. */
export interface Acquired<State, C> {
  readonly run: { readonly [Name in keyof C]: Run<Node<State, C>[Name]> }
  readonly node: Node<State, C>
}

/** Starts an instance, which stops when the scope ends. Fails with the reason if it cannot. */
export const acquire = <State, C extends Commands<State>>(
  service: Replicated<State, C>,
  options: StartOptions
): Effect.Effect<Acquired<State, C>, Error, Scope.Scope> =>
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
  ).pipe(Effect.map((node) => ({ node, run: effectsOf(service, node) })))

const effectsOf = <State, C extends Commands<State>>(
  { program }: Replicated<State, C>,
  node: Node<State, C>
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
          error instanceof Refused || error instanceof OutcomeUnknown
            ? Effect.fail(error)
            : Effect.die(error)
        )
      )
  ])
  return Object.fromEntries(effects) as Acquired<State, C>["run"]
}
