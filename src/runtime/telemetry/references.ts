/** The context references that the layers of `Telemetry` set. */
import * as Context from "effect/Context"
import type { EventLog } from "../../telemetry/eventLog.ts"
import type { ClientEventRecorder } from "../../telemetry/eventRecorders.ts"

/**
 * An event log, together with the code that records a client in it. Clients do not import that
 * code, so that a bundler can omit it from a program that has no event log.
 */
export interface EventRecording {
  readonly log: EventLog
  /** @param key the client's public key, in hexadecimal */
  readonly recordClient: (key: string, nowMs: () => number) => ClientEventRecorder
}

/** The event log that nodes and clients write to, or `undefined` if recording is disabled. */
export const CurrentEventLog = Context.Reference<EventRecording | undefined>(
  "quorate/Telemetry/EventLog",
  { defaultValue: () => undefined }
)

/** The fraction of calls without a parent span to trace, from 0 to 1. */
export const SampleRate = Context.Reference<number>("quorate/Telemetry/SampleRate", {
  defaultValue: () => 0.01
})
