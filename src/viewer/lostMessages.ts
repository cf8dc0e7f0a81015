import type { LoggedEvent, ParticipantId } from "../telemetry/eventLog.ts"
import type { EventIndex, Message } from "./records.ts"

/**
 * Finds the messages that can no longer arrive. A link delivers in order, so an undelivered message
 * is lost if a later message on its link has arrived, its link has closed, or its receiver has
 * stopped. Any other undelivered message may still have been in flight when the run ended.
 */
export const findLost = (
  events: ReadonlyArray<LoggedEvent>,
  messages: ReadonlyArray<Message>
): ReadonlySet<Message> => {
  /** For each link or receiver, the event before which every message was delivered or lost. */
  const settled = new Map<string, EventIndex>()
  const settle = (key: string, at: EventIndex): void => {
    settled.set(key, Math.max(at, settled.get(key) ?? 0))
  }
  for (const { from, to, sent, arrived } of messages) {
    if (arrived !== undefined) settle(toLinkKey(from, to), sent)
  }
  for (const [at, event] of events.entries()) {
    if (event.kind === "up" || event.kind === "down") {
      settle(toLinkKey(event.at, event.peer), at)
      settle(toLinkKey(event.peer, event.at), at)
    } else if (event.kind === "halted" || event.kind === "started") settle(`${event.at}`, at)
  }
  const lost = messages.filter(
    ({ from, to, sent, arrived }) =>
      arrived === undefined &&
      sent < Math.max(settled.get(toLinkKey(from, to)) ?? 0, settled.get(`${to}`) ?? 0)
  )
  return new Set(lost)
}

const toLinkKey = (from: ParticipantId, to: ParticipantId): string => `${from} to ${to}`
