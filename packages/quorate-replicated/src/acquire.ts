/** Adapts a replicated service to Effect. */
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

/** A running replica whose commands return Effects, which {@link acquire} provides. */
export interface EffectReplica<State, C> {
  /**
   * The service's commands. They fail with `RejectedError` or `OutcomeUnknownError`; any other
   * error becomes a defect. Interrupting a command stops its retries, but it may still execute.
   */
  readonly run: { readonly [Name in keyof C]: EffectCommand<Replica<State, C>["commands"][Name]> }
  /** The underlying promise-based replica, for reads, the change feed and leader election. */
  readonly node: Replica<State, C>
}

/**
 * Starts a replica as a scoped Effect resource, which stops when the scope closes. You can
 * interrupt the Effect while it is waiting for the other replicas.
 *
 * @param service the result of `replicated`
 * @param options the options of `start`
 * @returns an Effect that provides the replica, or fails with the error of `start`
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { acquire, replicated } from "quorate/replicated"
 *
 * const counter = replicated({
 *   name: "counter",
 *   state: () => ({ total: 0 }),
 *   commands: { add: (state, amount: number) => (state.total += amount) }
 * })
 *
 * const program = Effect.gen(function* () {
 *   const { run } = yield* acquire(counter, { dataDir: "data" })
 *   return yield* run.add(2)
 * }).pipe(Effect.scoped)
 * ```
 */
export const acquire = <State, C extends Commands<State>, Older = never>(
  service: ReplicatedService<State, C, Older>,
  options: StartOptions
): Effect.Effect<EffectReplica<State | Older, C>, Error, Scope.Scope> =>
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
    // Starting can wait indefinitely for the other replicas.
    { interruptible: true }
  ).pipe(Effect.map((node) => ({ node, run: toEffectCommands<State | Older, C>(service, node) })))

const toEffectCommands = <State, C>(
  { program }: { readonly program: { readonly commands: object } },
  node: Replica<State, C>
) => {
  const calls = node.commands as Record<
    string,
    (input: unknown, options?: CallOptions) => Promise<unknown>
  >
  const effects = Object.keys(program.commands).map((name) => [
    name,
    (input: unknown, options?: CallOptions) =>
      Effect.tryPromise({
        try: (interrupted) => {
          const signal = AbortSignal.any([interrupted, options?.signal ?? interrupted])
          return calls[name]!(input, { ...options, signal })
        },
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
