/** The messages and calls that the viewer reconstructs from a run's events. */
import type { ParticipantId } from "../telemetry/eventLog.ts"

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
  /**
   * The number that the client gave the call. If the client recorded no events, it is instead the
   * call's position among that client's requests, as the nodes saw it.
   */
  readonly number: number
  /** The call's display name, such as `call 7`, which the failure report also uses. */
  readonly name: string
  readonly method: string
  /** The event that starts the call on the client, or else the first receipt of its request. */
  readonly called: EventIndex
  ended?: EventIndex
  /** The `lane/index` keys of the call itself and of the consensus instances that reference it. */
  readonly instances: Set<string>
  /** Set if this is not a call, but the cause of a violation: the only votes to show. */
  readonly votes?: ReadonlySet<string>
}
