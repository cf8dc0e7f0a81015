import { EventLog } from "../../../telemetry/eventLog.ts"
import type { RecordedRun } from "../../../telemetry/recordedRun.ts"
import { simulate } from "./simulate.ts"
import type { SimulateOptions } from "./simulateOptions.ts"

/** The number of most recent events to keep, which results in a page of about 15 MB. */
export const EVENTS_MAX = 100_000

/** Replays a simulation with an event log, and returns the recording for `renderRunPage`. */
export const recordRun = (
  options: SimulateOptions,
  about: Pick<RecordedRun, "title" | "failure">,
  run: (options: SimulateOptions) => unknown = simulate
): RecordedRun => {
  const eventLog = new EventLog(EVENTS_MAX)
  run({ ...options, events: eventLog })
  return { ...about, missed: eventLog.missed, events: eventLog.events() }
}
