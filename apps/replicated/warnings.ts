/** Delivers a replica's warnings without endangering the process that hosts it. */
import * as Cause from "effect/Cause"
import { getErrorMessage } from "../../src/base/errorMessage.ts"
import { formatLogCause } from "../../src/runtime/telemetry/operatorLog.ts"
import type { ExceptionHandler } from "./errors.ts"

type WarningHandler = (line: string) => void

/** The number of recent lines that are remembered in order to suppress repeats. */
const REMEMBERED_MAX = 256

/** A line is not repeated within this time. An event that recurs later is worth a new warning. */
const SUPPRESS_MS = 60_000

/** Returns a function that emits process warnings, and suppresses recent repeats. */
export const makeWarningEmitter = (service: string): WarningHandler => {
  const emittedAtMs = new Map<string, number>()
  return (line) => {
    const nowMs = performance.now()
    if (nowMs - (emittedAtMs.get(line) ?? Number.NEGATIVE_INFINITY) < SUPPRESS_MS) return
    emittedAtMs.delete(line)
    if (emittedAtMs.size === REMEMBERED_MAX) emittedAtMs.delete(emittedAtMs.keys().next().value!)
    emittedAtMs.set(line, nowMs)
    process.emitWarning(`${service}: ${line}`)
  }
}

/** Returns a handler that reports each exception with its stack and its causes. */
export const makeExceptionHandler =
  (report: WarningHandler): ExceptionHandler =>
  (line, thrown) =>
    report(line + formatException(thrown))

const formatException = (thrown: unknown): string => {
  try {
    return formatLogCause(Cause.die(thrown))
  } catch {
    // A command can throw any value, including an object whose getters throw.
    return ": unprintable value"
  }
}

/**
 * Wraps the user's `report` callback. It runs in timers and socket handlers, where an exception
 * would terminate the process, so the line goes to `fallback` if the callback throws.
 */
export const guardWarningHandler =
  (report: WarningHandler, fallback: WarningHandler): WarningHandler =>
  (line) => {
    try {
      report(line)
    } catch (error) {
      fallback(`"onWarning" threw (${getErrorMessage(error)}) while reporting: ${line}`)
    }
  }
