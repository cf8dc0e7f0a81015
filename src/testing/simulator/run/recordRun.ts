import { EventLog } from "../../../telemetry/eventLog.ts"
import type { RecordedRun } from "../../../telemetry/recordedRun.ts"
import { simulate } from "./simulate.ts"
import type { SimulateOptions } from "./simulateOptions.ts"

/** The newest events are kept: those that led to a failure. Their page has some 15 MB. */
const EVENTS_MAX = 100_000

/** Runs a simulation again, which gives the same run, and records it for `renderRunPage`. */
export const recordRun = (
  options: SimulateOptions,
  about: Pick<RecordedRun, "title" | "failure">,
  run: (options: SimulateOptions) => unknown = simulate
): RecordedRun => {
  const eventLog = new EventLog(EVENTS_MAX)
  run({ ...options, events: eventLog })
  return { ...about, missed: eventLog.missed, events: eventLog.events() }
}
