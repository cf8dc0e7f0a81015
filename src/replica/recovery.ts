/**
 * A group has lost all members but one. This module turns the log of that member into the log of a
 * next epoch in which it is alone. There the member decides by itself what it had accepted.
 */

import { NO_BYTES } from "../base/bytes.ts"
import { endedEpochs } from "../server/stateMachine.ts"
import type { Decided, Installed, LogEntry, LogRecord } from "../server/types/logRecord.ts"
import { cutPlain } from "../state/stateCodec.ts"
import { isLastSession, type LaneKey } from "../wire/messages/laneKey.ts"
import { type MethodId, methodId } from "../wire/messages/message.ts"

/** The log of one epoch. */
export interface EpochLog {
  /** 1, 2, 3 … */
  readonly number: number
  /** Hands all records to `each`, in order. */
  readonly replay: (each: (record: LogRecord) => void) => void
  /** The end of the log is missing because of corruption. */
  readonly isSalvaged?: boolean
}

/** The last index that the application of a lane has run. */
export interface Applied {
  readonly lane: LaneKey
  readonly index: number
}

/**
 * Hands the records of the new log to `append`.
 * @param logs those of the member's epochs, the oldest first
 * @returns how far the member was; `undefined`: it has no state
 */
export const survivingLog = (
  logs: ReadonlyArray<EpochLog>,
  append: (record: LogRecord) => void
): ReadonlyArray<Applied> | undefined => {
  const needed = neededOf(logs)
  const last = needed.pop()
  if (last === undefined) return undefined
  const applications = new Map<MethodId, Run>()
  const run = (entry: LogEntry, epoch: number, isEnd = false): ReadonlyArray<LogEntry> => {
    if (entry.kind !== "decided" && entry.kind !== "installed") return []
    const application = applications.get(entry.protocol) ?? new Run(entry.lane)
    applications.set(entry.protocol, application)
    return application.takeEntry(entry, epoch, isEnd)
  }
  for (const { number, replay } of needed) {
    let parts: Array<Uint8Array> = []
    const goOn = (entry: LogEntry): ReadonlyArray<LogEntry> => {
      if (entry.kind === "part") {
        if (entry.place === 0) parts = []
        parts.push(entry.body)
        return [entry]
      }
      if (entry.kind !== "installed") return run(entry, number)
      // A checkpoint may have only the state after the last call, and not the call.
      const ended = endedEpochs(entry.body.length > 0 ? [entry.body] : parts)
      return run(entry, number, ended >= number)
    }
    replay(({ entries }) => append({ entries: entries.flatMap(goOn) }))
    const begins = [...applications.values()].map(({ lane, index }): LogEntry => {
      return { kind: "lowWaterMark", lane, index: index + 1 }
    })
    append({ entries: begins })
    for (const application of applications.values()) application.beginEpoch()
  }
  last.replay(({ entries }) => {
    for (const entry of entries) run(entry, last.number)
    append({ entries: entries.filter(({ kind }) => !OF_GROUP.has(kind)) })
  })
  return [...applications.values()]
}

/** An application's state after an index of its lane. */
export interface SavedState extends Applied {
  /** The service that runs it. */
  readonly service: string
  readonly state: Uint8Array
}

/**
 * Returns the records with which a new group begins.
 * @param state its bytes, in any pieces
 */
export function* restoredLog(
  { service, lane, index }: Omit<SavedState, "state">,
  state: Iterable<Uint8Array>
): Generator<LogRecord, void> {
  const protocol = methodId(service)
  let place = 0
  for (const body of cutPlain(state))
    yield { entries: [{ kind: "part", protocol, place: place++, body }] }
  yield {
    entries: [
      { kind: "installed", protocol, lane, index, body: NO_BYTES },
      { kind: "lowWaterMark", lane, index: index + 1 }
    ]
  }
}

/** These are about the other members, and about the epoch. */
const OF_GROUP: ReadonlySet<LogEntry["kind"]> = new Set([
  "member",
  "heard",
  "heardBy",
  "epoch",
  "offered",
  "snapshotDue"
])

/**
 * The newest epoch that has begun here. One without a checkpoint goes on with the states of the
 * epoch before. It may have fetched the state of one application, and not those of the others.
 */
const neededOf = (logs: ReadonlyArray<EpochLog>): Array<EpochLog> => {
  const needed: Array<EpochLog> = []
  for (const log of logs.toReversed()) {
    let hasBegun = log.number === 1
    let hasStates = false
    log.replay(({ entries }) => {
      for (const { kind } of entries) {
        hasBegun ||= kind === "epoch"
        hasStates ||= kind === "checkpoint"
      }
    })
    // Later epochs build on the end of this log, and would apply their commands to a wrong state.
    if (log.isSalvaged === true) needed.length = 0
    if (hasBegun || needed.length > 0) needed.unshift(log)
    if (hasBegun && hasStates) break
  }
  return needed
}

/** Runs what is decided in one lane, as the application has done. */
class Run implements Applied {
  readonly lane: LaneKey
  index = 0
  /** The last call of the epoch has run. */
  private isOver = false
  private readonly decided = new Map<number, Decided>()

  constructor(lane: LaneKey) {
    this.lane = lane
  }

  /** The next epoch begins. */
  beginEpoch(): void {
    this.isOver = false
    this.decided.clear()
  }

  /**
   * Returns the entries with which the state goes on.
   * @param isEnd the entry is the state in which the epoch has ended
   */
  takeEntry(entry: Decided | Installed, epoch: number, isEnd: boolean): ReadonlyArray<LogEntry> {
    const ran: Array<LogEntry> = []
    if (entry.kind === "installed") {
      this.index = entry.index
      this.isOver = isEnd
      ran.push(entry)
    } else if (entry.index > this.index) this.decided.set(entry.index, entry)
    for (;;) {
      const next = this.decided.get(this.index + 1)
      if (next === undefined || this.isOver) return ran
      this.decided.delete(++this.index)
      // The log of a recovered group also has the last calls of epochs before it.
      const end = next.items.findIndex(
        ({ call }) => call !== undefined && isLastSession(call.session) && call.index >= epoch
      )
      this.isOver = end >= 0
      ran.push(end < 0 ? next : { ...next, items: next.items.slice(0, end + 1) })
    }
  }
}
