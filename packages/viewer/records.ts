/** The messages and calls that the viewer reconstructs from a run's events. */
import type { ParticipantId } from "../../src/telemetry/eventLog.ts"

/** An index into `Run.events`. */
export type EventIndex = number

export interface Message {
  readonly from: ParticipantId
  to: ParticipantId
  readonly sent: EventIndex
  /** Absent if the message was not delivered. */
  arrived?: EventIndex | undefined
}

/** A client's call. */
export interface Call {
  readonly client: ParticipantId
  /** The client's number for the call, or its session index if the client recorded no events. */
  readonly number: number
  /** Its identifier, such as `call 7`. The failure report and the stepper use the same one. */
  readonly name: string
  readonly method: string
  /** The event that starts the call on the client, or else the first receipt of its request. */
  readonly called: EventIndex
  ended?: EventIndex
  /** The call's own instance, and the instances whose messages reference the call. */
  readonly instances: Set<string>
}
