/** The context references that the layers of `Telemetry` set. */
import * as Context from "effect/Context"
import type { EventLog } from "../../telemetry/eventLog.ts"

/** The event log that nodes and clients write to, or `undefined` if recording is disabled. */
export const CurrentEventLog = Context.Reference<EventLog | undefined>(
  "quorate/Telemetry/EventLog",
  { defaultValue: () => undefined }
)

/** The fraction of calls without a parent span to trace, from 0 to 1. */
export const SampleRate = Context.Reference<number>("quorate/Telemetry/SampleRate", {
  defaultValue: () => 0.01
})
