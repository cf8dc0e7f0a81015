/** Loggers for the `logger` option of a replicated service. */
import { formatEntry, type ServiceLogger } from "../../../packages/quorate-replicated/src/log.ts"

const ignore = (): void => {}

export const SILENT: ServiceLogger = { info: ignore, warn: ignore, error: ignore }

/**
 * Returns a logger that appends warnings and errors, with their stacks, to `lines`.
 * @param events receives the entries that have the level `info`
 */
export const logTo = (lines: Array<string>, events: Array<string> = []): ServiceLogger => {
  const append: ServiceLogger["warn"] = (fields, message) =>
    void lines.push(formatEntry(fields, message))
  return { info: (_, message) => void events.push(message), warn: append, error: append }
}
