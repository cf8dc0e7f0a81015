import type { EventLog } from "../../../telemetry/eventLog.ts"
import type { EventHash } from "../time/eventHash.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import type { Endpoint } from "./endpoints.ts"
import { SimFetches } from "./simFetches.ts"
import type { Network } from "./simNetwork.ts"

/** The Unix time at virtual time 0, in milliseconds: midnight UTC on January 1, 2026. */
export const START_MS = 1_767_225_600_000

/** The environment that all nodes and clients of one epoch share. */
export interface World {
  readonly time: VirtualTime
  readonly network: Network
  readonly fetches: SimFetches
  /** The event log of the run, if it has one. */
  readonly events: EventLog | undefined
  /** Adds an event to the run's trace, and to the hash that detects nondeterminism. */
  readonly record: (what: string, who: Endpoint, value: number) => void
}

/** Receives the events of a run as text. */
export type Trace = (line: string) => void

export const makeWorld = (
  time: VirtualTime,
  network: Network,
  hash: EventHash,
  trace?: Trace,
  eventLog?: EventLog
): World => {
  network.received = (from, to, bytes) => {
    hash.int(time.nowMs)
    hash.int(from)
    hash.int(to)
    hash.bytes(bytes)
  }
  return {
    time,
    network,
    fetches: new SimFetches(time, network),
    events: eventLog,
    record: (what, who, value) => {
      hash.int(time.nowMs)
      hash.text(what)
      hash.int(who)
      hash.int(value)
      trace?.(`${time.nowMs} ${who}: ${what} ${value}`)
    }
  }
}
