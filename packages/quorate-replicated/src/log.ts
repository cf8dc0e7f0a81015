/**
 * Delivers a replica's log entries to the application's logger.
 *
 * Invariant: logging never throws. Entries are written from timers, socket handlers and the state
 * machine, where an exception would terminate the process or halt the replica.
 */
import { Console } from "node:console"
import * as Cause from "effect/Cause"
import type { ExceptionHandler } from "./errors.ts"
import { formatLogCause } from "./internal/node.ts"
import { formatThrown } from "./internal/pure.ts"

/**
 * A logger such as pino, Fastify's `app.log` or `console`. Each method receives the structured
 * fields of an entry, followed by its message. The fields include `service` and `replica`, and
 * `err` if the entry reports an exception. `console` receives each entry as one string instead.
 */
export interface ServiceLogger {
  /** Receives normal events, such as leader changes and membership changes. */
  readonly info: (fields: LogFields, message: string) => void
  /** Receives conditions that may need an operator, such as an unreachable peer. */
  readonly warn: (fields: LogFields, message: string) => void
  /** Receives the exceptions that commands throw, and the failure that halts a replica. */
  readonly error: (fields: LogFields, message: string) => void
}
type LogFields = { readonly [field: string]: unknown }

const LEVELS = ["info", "warn", "error"] as const
export type LogLevel = (typeof LEVELS)[number]

/** The log to which a replica's own code writes. Its methods can be passed as callbacks. */
export type Log = {
  readonly [Level in LogLevel]: (message: string, fields?: LogFields) => void
} & { readonly exception: ExceptionHandler }

/**
 * @param logger the application's logger. Without it, warnings and errors become process warnings.
 * @param source the fields of every entry. A client has no `replica`.
 * @throws TypeError if the logger lacks a method
 */
export const makeLog = (
  logger: ServiceLogger | undefined,
  source: { readonly service: string; readonly replica?: number }
): Log => {
  const missing = logger && LEVELS.find((level) => typeof logger[level] !== "function")
  if (missing)
    throw new TypeError(`invalid "logger": it has no "${missing}" method; pass pino or console`)
  const { service, replica } = source
  const emitWarning = makeWarningEmitter(service)
  const prefix = replica === undefined ? service : `${service} replica ${replica}`
  const deliver = (level: LogLevel, message: string, fields: LogFields): unknown => {
    if (logger === undefined) return level !== "info" && emitWarning(formatEntry(fields, message))
    if (!isConsole(logger)) return logger[level]({ ...source, ...fields }, message)
    return logger[level](`${prefix}: ${formatEntry(fields, message)}`)
  }
  const [info, warn, error] = LEVELS.map((level) => (message: string, fields: LogFields = {}) => {
    const fallBack = (thrown: unknown): void =>
      emitWarning(`logger failed (${formatThrown(thrown)}): ${formatEntry(fields, message)}`)
    try {
      // An asynchronous logger fails with a rejection, which would also terminate the process.
      Promise.resolve(deliver(level, message, fields)).catch(fallBack)
    } catch (thrown) {
      fallBack(thrown)
    }
  }) as [Log["info"], Log["warn"], Log["error"]]
  return { info, warn, error, exception: (message, err) => error(message, { err }) }
}

const isConsole = (logger: object): logger is Console =>
  logger === globalThis.console || logger instanceof Console

/** Formats an entry as text: its message, followed by the stack and the causes of its exception. */
export const formatEntry = (fields: LogFields, message: string): string => {
  try {
    return "err" in fields ? message + formatLogCause(Cause.die(fields["err"])) : message
  } catch {
    // A command can throw any value, including an object whose getters throw.
    return `${message}: unprintable value`
  }
}

/** The number of recent lines that are remembered in order to suppress repeats. */
const REMEMBERED_MAX = 256

/** A line is not repeated within this time. An event that recurs later causes a new warning. */
const SUPPRESS_MS = 60_000

/** Returns a function that emits process warnings, and suppresses recent repeats. */
const makeWarningEmitter = (service: string): ((line: string) => void) => {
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
