/** Names of places, methods and times, as people read them. */
import type { LoggedEvent, Who } from "../../src/telemetry/eventLog.ts"
import type { Call } from "./run.ts"

export type Of<K extends LoggedEvent["kind"]> = Extract<LoggedEvent, { readonly kind: K }>

export const placeName = (place: Who): string =>
  typeof place === "number" ? `node ${place}` : place

/** "Echo" of "rb.v1.ReliableBroadcast/Echo". */
export const localName = (method: string): string => method.slice(method.lastIndexOf("/") + 1)

export const msText = (ms: number): string => `${Math.round(ms * 10) / 10} ms`

/** Names a call or instance as `lane/index`. */
export const instanceOf = (event: LoggedEvent): string | undefined =>
  "lane" in event && event.lane !== undefined ? `${event.lane}/${event.index ?? 0}` : undefined

/** Shortens the name of a session, whose last digits tell it from others. */
export const instanceName = (instance: string): string => {
  const [lane = "", index] = instance.split("/")
  return `${lane.length > 20 ? lane.slice(-6) : lane}/${index}`
}

export const callName = ({ client, number, method }: Call): string =>
  `call ${number} of ${placeName(client)}, ${localName(method)}`

export const messageName = ({ message, method }: Of<"sent"> | Of<"received">): string =>
  method === undefined || message === "reply" ? message : localName(method)
