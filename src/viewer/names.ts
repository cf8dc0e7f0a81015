/** Formats participants, methods and times for display. */
import type { LoggedEvent, ParticipantId } from "../telemetry/eventLog.ts"
import type { Call } from "./records.ts"

export type EventOf<K extends LoggedEvent["kind"]> = Extract<LoggedEvent, { readonly kind: K }>

export const formatActorName = (place: ParticipantId): string =>
  typeof place === "number" ? `node ${place}` : place

/** Strips the service name, turning "rb.v1.ReliableBroadcast/Echo" into "Echo". */
export const toLocalName = (method: string): string => method.slice(method.lastIndexOf("/") + 1)

export const formatMs = (ms: number): string => `${Math.round(ms * 10) / 10} ms`

/** Identifies an event's call or consensus instance as `lane/index`. */
export const getInstanceKey = (event: LoggedEvent): string | undefined =>
  "lane" in event && event.lane !== undefined ? `${event.lane}/${event.index ?? 0}` : undefined

/** Identifies an event's phase message as the `causes` of a violation do. */
export const toVoteId = (event: LoggedEvent): string =>
  "sequence" in event ? `${getInstanceKey(event)} ${event.method} ${event.round} ${event.key}` : ""

export const formatCall = ({ client, name, method, votes }: Call): string => {
  const call = `${name} (${toLocalName(method)}) from ${formatActorName(client)}`
  if (votes === undefined) return call
  return name === "" ? "the cause of the violation" : `the cause of the violation in ${call}`
}

/** Names a method or a phase, with the key of its instance if it belongs to a subprotocol. */
export const formatMethod = ({ method = "", key }: { method?: string; key?: string }): string =>
  `${toLocalName(method)}${key === undefined ? "" : `[${key}]`}`

export const formatMessageName = (event: EventOf<"sent"> | EventOf<"received">): string =>
  event.method === undefined || event.message === "reply" ? event.message : formatMethod(event)
