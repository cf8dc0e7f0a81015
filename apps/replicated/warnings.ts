/** Delivers a replica's warnings without endangering the process that hosts it. */
import { errorText } from "../../src/base/errorText.ts"

type Report = (line: string) => void

/** The number of recent lines that are remembered in order to suppress repeats. */
const REMEMBERED_MAX = 256

/** Returns a function that emits each distinct line once, as a process warning. */
export const processWarnings = (service: string): Report => {
  const emitted = new Set<string>()
  return (line) => {
    if (emitted.has(line)) return
    if (emitted.size === REMEMBERED_MAX) emitted.delete(emitted.values().next().value!)
    emitted.add(line)
    process.emitWarning(`${service}: ${line}`)
  }
}

/**
 * Wraps the user's `report` callback. It runs in timers and socket handlers, where an exception
 * would terminate the process, so a line that it fails to take goes to `fallback`.
 */
export const guardReport =
  (report: Report, fallback: Report): Report =>
  (line) => {
    try {
      report(line)
    } catch (error) {
      fallback(`"report" threw (${errorText(error)}) while reporting: ${line}`)
    }
  }
