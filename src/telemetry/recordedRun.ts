/** The type of a recorded run, and its JSON file format. */
import type { LoggedEvent } from "./eventLog.ts"

/**
 * The recorded events of a real or simulated run, from which Quorate can render a diagram.
 * @inline
 */
export interface RecordedRun {
  /** A description of the run, such as the protocol's name and the seed. */
  readonly title: string
  /** Why the run failed and how to reproduce it. It may span several lines. */
  readonly failure?: string | undefined
  /** The number of earlier events that were discarded. */
  readonly missed?: number
  /** The events of all nodes and clients, oldest first. */
  readonly events: ReadonlyArray<LoggedEvent>
}

const VERSION = 1

/**
 * Serializes a run as JSON. Write the result to a file, and render it with `npx quorate diagram`.
 */
export const serializeRun = ({ title, failure, missed, events }: RecordedRun): string =>
  `${JSON.stringify({ quorateRun: VERSION, title, failure, missed, events })}\n`

/** Parses the output of {@link serializeRun}. Returns an error message for any other input. */
export const parseRun = (text: string): RecordedRun | string => {
  let run: Partial<RecordedRun> & { readonly quorateRun?: unknown }
  try {
    run = JSON.parse(text) ?? {}
  } catch {
    return "invalid JSON: expected a file written by serializeRun"
  }
  if (run.quorateRun === undefined || !Array.isArray(run.events))
    return "not a recorded run: expected a file written by serializeRun"
  if (run.quorateRun === VERSION) return run as RecordedRun
  return (
    `unsupported run format version ${run.quorateRun} (expected ${VERSION}); ` +
    "use the version of Quorate that wrote it"
  )
}
