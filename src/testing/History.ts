/** Records client operations for linearizability checking, in simulations or on real groups. */
import * as Cause from "effect/Cause"
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type { Operation, Outcome } from "./linearizability/operation.ts"

/** Records the outcome of an operation. Calls after the first are ignored. */
type EndOperation = (outcome: Outcome) => void

/**
 * Records client operations against a real group, so that you can check them for linearizability.
 * Simulations record their own history, which a property reads from `run.operations`.
 *
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { History, linearizable, Models, operation } from "quorate/testing"
 *
 * declare const write: (value: number) => Effect.Effect<void>
 * declare const read: Effect.Effect<number>
 *
 * const verdict = Effect.gen(function* () {
 *   const history = yield* History.make
 *   const writer = history.record("writer", operation("write", 7, write(7)))
 *   const reader = history.record("reader", operation("read", null, read))
 *   yield* Effect.all([writer, reader], { concurrency: "unbounded" })
 *   return linearizable(history.operations, Models.register(0))
 * })
 * ```
 */
export class History {
  private readonly nowMs: () => number
  private readonly recorded: Array<Operation> = []
  private lastMs = 0

  /**
   * Creates an empty history.
   *
   * @param nowMs a monotonic clock, in milliseconds
   */
  constructor(nowMs: () => number) {
    this.nowMs = nowMs
  }

  /** Creates an empty history that uses the monotonic time of Effect's `Clock` service. */
  static readonly make: Effect.Effect<History> = Effect.map(
    Clock.Clock,
    (clock) => new History(() => Number(clock.monotonicTimeNanosUnsafe()) / 1e6)
  )

  /** The operations in invocation order. An operation in flight has the outcome `unknown`. */
  get operations(): ReadonlyArray<Operation> {
    return this.recorded
  }

  /** Runs `program` and records each {@link operation} in it as an operation of `client`. */
  record<A, E, R>(
    client: number | string,
    program: Effect.Effect<A, E, R>
  ): Effect.Effect<A, E, R> {
    return Effect.provideService(program, Recorder, this.recorder(client))
  }

  /**
   * Returns a recorder for code that does not use Effect. Call the recorder with a name and an
   * input when `client` invokes an operation, then call the function that it returns with the
   * outcome.
   */
  recorder(client: number | string): BeginOperation {
    return (name, input) => {
      const index = this.recorded.length
      const beganMs = this.nextMs()
      const invocation = { client, name, input, beganMs, endedMs: Number.POSITIVE_INFINITY }
      this.recorded.push({ ...invocation, outcome: { kind: "unknown", error: "never completed" } })
      let ended = false
      return (outcome) => {
        if (ended) return
        ended = true
        this.recorded[index] = { ...invocation, endedMs: this.nextMs(), outcome }
      }
    }
  }

  /**
   * Returns strictly increasing times. If a response and the next invocation had the same time, the
   * checker would treat the two operations as concurrent and could miss a violation.
   */
  private nextMs(): number {
    const now = this.nowMs()
    this.lastMs = now > this.lastMs ? now : this.lastMs + 1e-6
    return this.lastMs
  }
}

/** Records the invocation of an operation, and returns a function that records its outcome. */
type BeginOperation = (name: string, input: unknown) => EndOperation

/** The service through which {@link operation} records. The default recorder does nothing. */
export const Recorder = Context.Reference<BeginOperation>("quorate/testing/Recorder", {
  defaultValue: () => () => () => {}
})

/** What {@link operation} runs first. The simulator uses it to delay an operation's invocation. */
export const BeforeOperation = Context.Reference<Effect.Effect<void>>(
  "quorate/testing/BeforeOperation",
  { defaultValue: () => Effect.void }
)

/**
 * Records `effect` as a single operation in the client's history, however many calls it makes.
 * Outside a simulation, a model check or {@link History.record}, it only runs `effect`.
 *
 * If `effect` fails or is interrupted, the outcome is `unknown`, because the operation may still
 * take effect.
 *
 * @param name the name of the operation in the {@link Model}, such as `"write"`
 * @param input the argument that the model receives, as plain data
 * @param effect performs the operation; its result is recorded as the output
 * @example
 * ```ts
 * import type { Effect } from "effect"
 * import { operation } from "quorate/testing"
 *
 * declare const write: (value: string) => Effect.Effect<void>
 * declare const read: Effect.Effect<string>
 *
 * const clients = [operation("write", "a", write("a")), operation("read", null, read)]
 * ```
 */
export const operation = <A, E, R>(
  name: string,
  input: unknown,
  effect: Effect.Effect<A, E, R>
): Effect.Effect<A, E, R> =>
  Effect.flatMap(Effect.andThen(Effect.flatten(BeforeOperation), Recorder), (begin) =>
    Effect.suspend(() => {
      const end = begin(name, input)
      return Effect.onExit(effect, (exit) => Effect.sync(() => end(toOutcome(exit))))
    })
  )

const toOutcome = (exit: Exit.Exit<unknown, unknown>): Outcome =>
  Exit.isSuccess(exit)
    ? { kind: "ok", output: exit.value }
    : { kind: "unknown", error: formatCause(exit.cause) }

const formatCause = (cause: Cause.Cause<unknown>): string =>
  Cause.hasInterruptsOnly(cause) ? "interrupted" : Cause.prettyErrors(cause).join("; ")
