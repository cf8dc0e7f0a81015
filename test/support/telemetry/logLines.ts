/** Loggers for the `logger` option of a replicated service. */
import { formatEntry, type Logger } from "../../../apps/replicated/log.ts"

const ignore = (): void => {}

export const SILENT: Logger = { info: ignore, warn: ignore, error: ignore }

/** Returns a logger that appends warnings and errors, with their stacks, to `lines`. */
export const logTo = (lines: Array<string>): Logger => {
  const append: Logger["warn"] = (fields, message) => void lines.push(formatEntry(fields, message))
  return { info: ignore, warn: append, error: append }
}
