/** The keys by which the checkers identify calls, and their names in failure messages. */
import { formatInstance } from "../../telemetry/formatInstance.ts"
import { formatLane, type LaneKey } from "../../wire/messages/laneKey.ts"

/** Identifies a call by its session and its index. */
export type CallKey = string

export const toCallKey = (session: LaneKey, index: number): CallKey => `${session}/${index}`

/** Returns the name, such as "call 3", that all failure reports and diagrams use for a call. */
export type CallFormatter = (key: CallKey) => string

/** Formats a call that has no such name, because a Byzantine node or client invented it. */
export const formatCallKey: CallFormatter = (key) => {
  const at = key.lastIndexOf("/")
  return formatInstance(`${formatLane(key.slice(0, at))}${key.slice(at)}`)
}
