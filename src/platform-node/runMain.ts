/** Runs a program's main Effect, and handles signals, fatal errors and the exit code. */
import * as Cause from "effect/Cause"
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Runtime from "effect/Runtime"
import { LIMITS } from "../base/limits.ts"
import { CallError } from "../client/effect/CallError.ts"
import {
  GroupConfigError,
  isRemoval,
  MetricsError,
  ReplicaError,
  StorageError
} from "../group/errors.ts"
import { formatFatalError, layerEnvironment } from "../runtime/telemetry/environment.ts"
import { flushStdio, ignoreStdioErrors } from "../runtime/telemetry/stdio.ts"
import { ProtocolDefinitionError } from "../server/engine/types/protocol.ts"
import { limitHeap } from "./limitHeap.ts"

/** Returns true for errors that are printed as one line, without a stack trace. */
const isExpectedError = (error: unknown): error is Error =>
  error instanceof GroupConfigError ||
  error instanceof ReplicaError ||
  error instanceof StorageError ||
  error instanceof MetricsError ||
  error instanceof CallError ||
  error instanceof ProtocolDefinitionError

const EXIT_FAILED = 1
/** 128 plus the number of SIGINT, as shells expect. */
const EXIT_INTERRUPTED = 130

/**
 * Runs an Effect as the main program of a Node.js process, and exits the process when the Effect
 * ends.
 *
 * SIGINT or SIGTERM interrupts the program, so that its scopes close and its nodes shut down
 * gracefully. A second signal exits immediately. A closed standard output does not stop the
 * program. Set `QUORATE_LOG=json` for JSON logs, and `OTEL_EXPORTER_OTLP_ENDPOINT` to export
 * traces.
 *
 * To save memory, it keeps V8's heap small for as long as garbage collection is cheap. To size the
 * heap yourself, run Node.js with `--max-semi-space-size`.
 *
 * The exit code is:
 *
 * - `process.exitCode`, or 0 if it is unset, on success and after SIGTERM.
 * - 130 after SIGINT.
 * - 1 on failure. A `GroupConfigError`, `StorageError`, `ReplicaError`, `MetricsError`, `CallError`
 *   or `ProtocolDefinitionError` is printed to standard error as one line, and any other failure
 *   with its full cause.
 *
 * @param program an Effect whose services have all been provided
 * @example
 * ```ts
 * import { Effect } from "effect"
 * import { NodeGroup, runMain } from "quorate/platform-node"
 * import { ReliableBroadcast } from "./gen/rb/v1/broadcast_quorate.ts"
 *
 * ReliableBroadcast.use((client) => client.broadcast({ text: "hello" })).pipe(
 *   Effect.tap(({ text }) => Effect.log(text)),
 *   Effect.provide(ReliableBroadcast.layer),
 *   Effect.provide(NodeGroup.layerFile("group.json")),
 *   runMain
 * )
 * ```
 */
export const runMain = <A, E, R>(program: WithServicesProvided<A, E, R>): void => {
  ignoreStdioErrors()
  limitHeap()
  const observed = Effect.provide(program as Effect.Effect<A, E>, layerEnvironment(process.env))
  run(observed, { disableErrorReporting: true })
}

/** The program's type or, if it still requires services, a message for the compiler error. */
type WithServicesProvided<A, E, R> = [R] extends [never]
  ? Effect.Effect<A, E, R>
  : "missing services: provide them with Effect.provide before calling runMain"

const stopping = new AbortController()
/** Aborted when a signal asks the program of {@link runMain} to stop. */
export const PROCESS_STOPPING: AbortSignal = stopping.signal

let isRunning = false
/** Shuts down the program of {@link runMain} with exit code 0. Any other program continues. */
export const stopMain = (): void => {
  if (isRunning && !stopping.signal.aborted) process.kill(process.pid, "SIGTERM")
}

const run = Runtime.makeRunMain(({ fiber }) => {
  let signalled: "SIGINT" | "SIGTERM" | undefined
  const stop = (signal: "SIGINT" | "SIGTERM"): void => {
    if (signalled !== undefined) process.exit(EXIT_INTERRUPTED)
    signalled = signal
    stopping.abort()
    fiber.interruptUnsafe()
  }
  isRunning = true
  process.on("SIGINT", stop)
  process.on("SIGTERM", stop)
  fiber.addObserver((exit) => {
    process.off("SIGINT", stop)
    process.off("SIGTERM", stop)
    const code = Exit.isSuccess(exit) ? getExitCode() : reportFailure(exit.cause, signalled)
    process.exitCode = code
    flushStdio(() => process.exit(code))
    // The flush blocks if the pipe's reader has stalled, which must not prevent a requested exit.
    if (signalled !== undefined) setTimeout(() => process.exit(code), LIMITS.shutdownMs)
  })
})

const reportFailure = (cause: Cause.Cause<unknown>, signalled: string | undefined): number => {
  if (Cause.hasInterruptsOnly(cause)) {
    if (signalled === "SIGTERM") return getExitCode()
    return EXIT_INTERRUPTED
  }
  const error = Cause.squash(cause)
  const text = isExpectedError(error) ? error.message : Cause.pretty(cause)
  process.stderr.write(`${formatFatalError(text, process.env)}\n`)
  // A supervisor would restart a removed member forever if it failed.
  return isRemoval(error) ? getExitCode() : EXIT_FAILED
}

const getExitCode = (): number => Number(process.exitCode ?? 0)
