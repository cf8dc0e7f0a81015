/** Records what clients did, in a simulation or on a real group. */
import * as Clock from "effect/Clock"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import type { Operation, Outcome } from "./linearizability/operation.ts"

/** Ends an operation. Only the first call counts. */
type EndOperation = (outcome: Outcome) => void

export class History {
  private readonly nowMs: () => number
  private readonly recorded: Array<Operation> = []
  private lastMs = 0

  /** @param nowMs a clock that never goes back */
  constructor(nowMs: () => number) {
    this.nowMs = nowMs
  }

  /** Makes an empty history with the clock of the program. */
  static readonly make: Effect.Effect<History> = Effect.map(
    Clock.Clock,
    (clock) => new History(() => Number(clock.monotonicTimeNanosUnsafe()) / 1e6)
  )

  /** All operations, in the order in which they began. Those without an end are `unknown`. */
  get operations(): ReadonlyArray<Operation> {
    return this.recorded
  }

  /** Runs `program` and records each {@link operation} in it as one of `client`. */
  record<A, E, R>(
    client: number | string,
    program: Effect.Effect<A, E, R>
  ): Effect.Effect<A, E, R> {
    return Effect.provideService(program, Recorder, this.recorder(client))
  }

  /** Returns a function that begins an operation of `client`. */
  recorder(client: number | string): BeginOperation {
    return (name, input) => {
      const at = this.recorded.length
      const beganMs = this.nextMs()
      const open = { client, name, input, beganMs, endedMs: Number.POSITIVE_INFINITY }
      this.recorded.push({ ...open, outcome: { kind: "unknown", error: "it never ended" } })
      let ended = false
      return (outcome) => {
        if (ended) return
        ended = true
        this.recorded[at] = { ...open, endedMs: this.nextMs(), outcome }
      }
    }
  }

  /** No two times are equal, so two operations in the same millisecond keep their order. */
  private nextMs(): number {
    const now = this.nowMs()
    this.lastMs = now > this.lastMs ? now : this.lastMs + 1e-6
    return this.lastMs
  }
}

type BeginOperation = (name: string, input: unknown) => EndOperation

/** Begins operations of the client that runs. Default: nobody records them. */
export const Recorder = Context.Reference<BeginOperation>("quorate/testing/Recorder", {
  defaultValue: () => () => () => {}
})

/**
 * Names what `effect` does, so that it becomes one operation of the history, with all calls that it
 * makes: `operation("write", 7, write(7))`. An effect that fails or is interrupted may have changed
 * something, so its outcome is `unknown`.
 */
export const operation = <A, E, R>(
  name: string,
  input: unknown,
  effect: Effect.Effect<A, E, R>
): Effect.Effect<A, E, R> =>
  Effect.flatMap(Recorder, (begin) =>
    Effect.suspend(() => {
      const end = begin(name, input)
      return Effect.onExit(effect, (exit) => Effect.sync(() => end(toOutcome(exit))))
    })
  )

const toOutcome = (exit: Exit.Exit<unknown, unknown>): Outcome =>
  Exit.isSuccess(exit)
    ? { kind: "ok", output: exit.value }
    : { kind: "unknown", error: String(Exit.getCause(exit)) }
