/**
 * Writes log lines for the operator. If the program has installed its own loggers, they receive the
 * lines with annotations. Otherwise Info lines go to standard output as plain text, and all other
 * levels go to standard error.
 */
import * as Cause from "effect/Cause"
import * as Console from "effect/Console"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import type { NodeId } from "../../base/NodeId.ts"
import { isError } from "../../base/realm.ts"
import { ignoreStdioErrors, isStdioBlocked } from "./stdio.ts"

/** The structured fields of a log line. */
export interface LogAnnotations {
  /** An error code or another value from a bounded set. */
  readonly reason: string
  /** The node's group, which distinguishes nodes that write to the same log. */
  readonly group?: string | undefined
  readonly node?: NodeId | undefined
  readonly peer?: NodeId | undefined
  /** The address of a peer that has not authenticated. */
  readonly remote?: string | undefined
  /**
   * What the line concerns: a client's call as `session/index`, or a consensus instance as
   * `lane/index`.
   */
  readonly call?: string | undefined
  /** The exception behind the line. Loggers receive it as the entry's `Cause`. */
  readonly thrown?: unknown
}
type LogLevel = "Info" | "Warn" | "Error"
export type LogPrinter = (level: LogLevel, text: string, annotations: LogAnnotations) => void

const formatLine = (date: Date, level: string, text: string): string =>
  `${date.toISOString()} ${level.toUpperCase()} ${text}`

/** The most recent log lines of all nodes in this process, whether or not they were printed. */
export const recentLines: Array<string> = []
const RECENT_MAX = 500
/** Keeps a line for later diagnosis without printing it. */
export const recordLine = (level: LogLevel, text: string): void => {
  recentLines.push(formatLine(new Date(), level, text))
  if (recentLines.length > RECENT_MAX) recentLines.shift()
}

/** The maximum number of characters of a `Cause` that {@link TEXT_LOGGER} prints. */
const CAUSE_LENGTH_MAX = 8_192

/**
 * Formats a `Cause` as indented lines. An exception may quote a request, so without the indentation
 * a client could forge log entries.
 */
const formatLogCause = (cause: Cause.Cause<unknown>): string =>
  cause.reasons.length === 0
    ? ""
    : `\n${Cause.pretty(cause).slice(0, CAUSE_LENGTH_MAX)}`.replaceAll(
        /[\p{Cc}\u2028\u2029]+/gu,
        "\n  "
      )

/** Returns the `Cause` of a failed Effect, which the engine wraps in an `Error`, or a defect. */
const toCause = (thrown: unknown): Cause.Cause<unknown> => {
  const inner = isError(thrown) ? thrown.cause : undefined
  return Cause.isCause(inner) ? inner : Cause.die(thrown)
}

/** A logger that prints the timestamp, level, message and `Cause`, without annotations. */
export const TEXT_LOGGER = Logger.make<unknown, void>((entry) => {
  const { date, message, logLevel, cause, fiber } = entry
  const text = Array.isArray(message) ? message.join(" ") : String(message)
  const line = formatLine(date, logLevel, text) + formatLogCause(cause)
  const console = fiber.getRef(Console.Console)
  if (logLevel === "Info") console.log(line)
  else console.error(line)
})

/** @param labels the annotations to add to every line, such as the group and node */
export const makeLogPrinter = (
  context: Context.Context<never>,
  labels: { readonly [label: string]: unknown }
): LogPrinter => {
  const hasCustomLoggers = context.mapUnsafe.has(Logger.CurrentLoggers.key)
  const run = Effect.runForkWith(
    hasCustomLoggers ? context : Context.add(context, Logger.CurrentLoggers, new Set([TEXT_LOGGER]))
  )
  ignoreStdioErrors()
  return (level, text, { thrown, ...annotations }) => {
    recordLine(level, text)
    if (isStdioBlocked()) return
    const defined = Object.entries(annotations).filter(([, value]) => value !== undefined)
    const merged = { ...labels, ...Object.fromEntries(defined) }
    const cause = thrown === undefined ? Cause.empty : toCause(thrown)
    run(Effect.annotateLogs(Effect.logWithLevel(level)(text, cause), merged))
  }
}
