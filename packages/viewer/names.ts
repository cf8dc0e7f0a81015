/** Names of places, methods and times, as people read them. */
import type { LoggedEvent, ParticipantId } from "../../src/telemetry/eventLog.ts"
import type { Call } from "./run.ts"

export type EventOf<K extends LoggedEvent["kind"]> = Extract<LoggedEvent, { readonly kind: K }>

export const formatActorName = (place: ParticipantId): string =>
  typeof place === "number" ? `node ${place}` : place

/** "Echo" of "rb.v1.ReliableBroadcast/Echo". */
export const toLocalName = (method: string): string => method.slice(method.lastIndexOf("/") + 1)

export const formatMs = (ms: number): string => `${Math.round(ms * 10) / 10} ms`

/** Names a call or instance as `lane/index`. */
export const getInstanceKey = (event: LoggedEvent): string | undefined =>
  "lane" in event && event.lane !== undefined ? `${event.lane}/${event.index ?? 0}` : undefined

/** Shortens the name of a session, whose last digits tell it from others. */
export const formatInstance = (instance: string): string => {
  const [lane = "", index] = instance.split("/")
  return `${lane.length > 20 ? lane.slice(-6) : lane}/${index}`
}

export const formatCall = ({ client, number, method }: Call): string =>
  `call ${number} of ${formatActorName(client)}, ${toLocalName(method)}`

export const formatMessageName = ({
  message,
  method
}: EventOf<"sent"> | EventOf<"received">): string =>
  method === undefined || message === "reply" ? message : toLocalName(method)
