/**
 * Prints lines for the operator. A program's own loggers get them with annotations; without any,
 * plain text goes to standard output (Info) and standard error (all others).
 */
import * as Console from "effect/Console"
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Logger from "effect/Logger"
import type { NodeId } from "../../base/NodeId.ts"
import { ignoreStdioErrors, isStdioBlocked } from "./stdio.ts"

/** Annotations of a line, for programs that read it. */
export interface LogAnnotations {
  /** An error code or another value of a closed list. */
  readonly reason: string
  /** The node's group, where several nodes share a printer. */
  readonly group?: string | undefined
  readonly node?: NodeId | undefined
  readonly peer?: NodeId | undefined
  /** Address of a peer that has not proven who it is. */
  readonly remote?: string | undefined
  /** "session/index" of a call, or "lane/index" of a slot. */
  readonly call?: string | undefined
}
export type LogLevel = "Info" | "Warn" | "Error"
export type LogPrinter = (level: LogLevel, text: string, about: LogAnnotations) => void

const formatLine = (date: Date, level: string, text: string): string =>
  `${date.toISOString()} ${level.toUpperCase()} ${text}`

/** The last lines of all nodes of this process, also where nobody prints them. */
export const recentLines: Array<string> = []
const RECENT_MAX = 500
/** Keeps a line for who looks for a cause later, without printing it. */
export const recordLine = (level: LogLevel, text: string): void => {
  recentLines.push(formatLine(new Date(), level, text))
  if (recentLines.length > RECENT_MAX) recentLines.shift()
}

/** Time, level and text. */
export const TEXT_LOGGER = Logger.make<unknown, void>(({ date, message, logLevel, fiber }) => {
  const text = Array.isArray(message) ? message.join(" ") : String(message)
  const line = formatLine(date, logLevel, text)
  const console = fiber.getRef(Console.Console)
  if (logLevel === "Info") console.log(line)
  else console.error(line)
})

/** @param labels annotations of every line: group, node */
export const makeLogPrinter = (
  context: Context.Context<never>,
  labels: { readonly [label: string]: unknown }
): LogPrinter => {
  const ownLoggers = context.mapUnsafe.has(Logger.CurrentLoggers.key)
  const run = Effect.runForkWith(
    ownLoggers ? context : Context.add(context, Logger.CurrentLoggers, new Set([TEXT_LOGGER]))
  )
  ignoreStdioErrors()
  return (level, text, about) => {
    recordLine(level, text)
    if (isStdioBlocked()) return
    const known = Object.entries(about).filter(([, value]) => value !== undefined)
    const all = { ...labels, ...Object.fromEntries(known) }
    run(Effect.annotateLogs(Effect.logWithLevel(level)(text), all))
  }
}
