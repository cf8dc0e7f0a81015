/** Runs the main Effect of a program. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Runtime from "effect/Runtime"
import { LIMITS } from "../base/limits.ts"
import { CallFailed } from "../client/effect/CallError.ts"
import { ProtocolInvalid } from "../server/handlers/registry.ts"
import { GroupInvalid, MetricsFailed, ReplicaFailed, StoreInvalid } from "./group/errors.ts"
import { lastLine, layerEnvironment } from "./telemetry/environment.ts"
import { flushed, outliveReaders } from "./telemetry/stdio.ts"

/** True for failures that are printed as one line, without a stack. */
const isForOperator = (error: unknown): error is Error =>
  error instanceof GroupInvalid ||
  error instanceof ReplicaFailed ||
  error instanceof StoreInvalid ||
  error instanceof MetricsFailed ||
  error instanceof CallFailed ||
  error instanceof ProtocolInvalid

const EXIT_FAILED = 1
/** 128 plus the number of SIGINT, as shells expect. */
const EXIT_INTERRUPTED = 130

/**
 * Runs a program. SIGTERM or SIGINT interrupts it: its scopes close, and nodes stop gracefully. A
 * second signal ends the process at once. A program whose output nobody reads goes on. Variables of
 * the process turn on logs in JSON, and traces: see docs/do/observe.md.
 *
 * Exit codes: 0, or the program's own `process.exitCode`, when it ends and after SIGTERM; 130 after
 * SIGINT; 1 after a failure. Standard error gets the failure: as one line if it is `GroupInvalid`,
 * `StoreInvalid`, `ReplicaFailed`, `MetricsFailed`, `CallFailed` or `ProtocolInvalid`, else with
 * its whole cause.
 */
export const runMain = <A, E, R>(program: WithServicesProvided<A, E, R>): void => {
  outliveReaders()
  const observed = Effect.provide(program as Effect.Effect<A, E>, layerEnvironment(process.env))
  run(observed, { disableErrorReporting: true })
}

/** `program`, or the text of a compiler error where it still needs services. */
type WithServicesProvided<A, E, R> = [R] extends [never]
  ? Effect.Effect<A, E, R>
  : "a program whose services are provided: use Effect.provide first"

const run = Runtime.makeRunMain(({ fiber }) => {
  let signalled: "SIGINT" | "SIGTERM" | undefined
  const stop = (signal: "SIGINT" | "SIGTERM"): void => {
    if (signalled !== undefined) process.exit(EXIT_INTERRUPTED)
    signalled = signal
    fiber.interruptUnsafe()
  }
  process.on("SIGINT", stop)
  process.on("SIGTERM", stop)
  fiber.addObserver((exit) => {
    process.off("SIGINT", stop)
    process.off("SIGTERM", stop)
    const code = Exit.isSuccess(exit) ? ownCode() : codeOf(exit.cause, signalled)
    process.exitCode = code
    flushed(() => process.exit(code))
    // A reader that stands still must not keep a process that was told to stop.
    if (signalled !== undefined) setTimeout(() => process.exit(code), LIMITS.shutdownMs)
  })
})

const codeOf = (cause: Cause.Cause<unknown>, signalled: string | undefined): number => {
  if (Cause.hasInterruptsOnly(cause)) {
    if (signalled === "SIGTERM") return ownCode()
    return EXIT_INTERRUPTED
  }
  const error = Cause.squash(cause)
  const text = isForOperator(error) ? error.message : Cause.pretty(cause)
  process.stderr.write(`${lastLine(text, process.env)}\n`)
  return EXIT_FAILED
}

/** The exit code that the program has set, or 0. */
const ownCode = (): number => Number(process.exitCode ?? 0)
