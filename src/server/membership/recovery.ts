/**
 * Disaster recovery: builds the WAL from which a group starts over.
 *
 * A member keeps one WAL per epoch, and an epoch ends with a stop sign in each state machine's
 * lane.
 *
 * After permanent quorum loss, {@link buildRecoveryWal} converts one surviving member's WALs into
 * the WAL of a new epoch in which that member is alone. Being a quorum by itself, the member then
 * decides the proposals that it had accepted. {@link buildRestoreWal} instead seeds a new group
 * from a backup. See docs/decisions/0038-recovery.md.
 */

import { NO_BYTES } from "../../base/bytes.ts"
import { NotSerializableError, splitAtValues, TokenDecoder } from "../../state/stateCodec.ts"
import { isStopSignSession, type LaneKey } from "../../wire/messages/laneKey.ts"
import { getMethodId, type MethodId } from "../../wire/messages/message.ts"
import { ReplyCache } from "../engine/replication/replyCache.ts"
import type {
  DecidedEntry,
  InstalledEntry,
  WalEntry,
  WalRecord
} from "../engine/types/walRecord.ts"

/** One epoch's WAL. */
export interface EpochWal {
  /** The epoch number, starting at 1. */
  readonly number: number
  /** Passes every record to `each`, in order. */
  readonly replay: (each: (record: WalRecord) => void) => void
  /** The end of the log is missing because of corruption. */
  readonly isSalvaged?: boolean
}

/** The last index that a lane's state machine has applied. */
export interface AppliedIndex {
  readonly lane: LaneKey
  readonly index: number
}

/**
 * Passes the records of the new WAL to `append`. Earlier epochs contribute only their snapshots and
 * applied commands, whereas the last epoch contributes everything except its membership records.
 *
 * @param logs the WALs of the member's epochs, oldest first
 * @returns the applied index of each lane, or `undefined` if the member has no state
 */
export const buildRecoveryWal = (
  logs: ReadonlyArray<EpochWal>,
  append: (record: WalRecord) => void
): ReadonlyArray<AppliedIndex> | undefined => {
  const needed = selectNeededWals(logs)
  const last = needed.pop()
  if (last === undefined) return undefined
  const stateMachines = new Map<MethodId, LaneReplay>()
  const apply = (entry: WalEntry, epoch: number, isEnd = false): ReadonlyArray<WalEntry> => {
    if (entry.kind !== "decided" && entry.kind !== "installed") return []
    const stateMachine = stateMachines.get(entry.protocol) ?? new LaneReplay(entry.lane)
    stateMachines.set(entry.protocol, stateMachine)
    return stateMachine.handleEntry(entry, epoch, isEnd)
  }
  for (const { number, replay } of needed) {
    let parts: Array<Uint8Array> = []
    const carryOver = (entry: WalEntry): ReadonlyArray<WalEntry> => {
      if (entry.kind === "part") {
        if (entry.partNumber === 0) parts = []
        parts.push(entry.body)
        return [entry]
      }
      if (entry.kind === "recovered") return [entry]
      if (entry.kind !== "installed") return apply(entry, number)
      // A snapshot that was taken after the stop sign replaces the stop sign's own record, so only
      // the snapshot can show that the epoch has ended.
      const pieces = (entry.body.length > 0 ? [entry.body] : parts).values()
      return apply(entry, number, peekSnapshot(pieces).replyCache.lastEndedEpoch >= number)
    }
    replay(({ entries }) => append({ entries: entries.flatMap(carryOver) }))
    const watermarks = [...stateMachines.values()].map(({ lane, index }): WalEntry => {
      return { kind: "lowWatermark", lane, index: index + 1 }
    })
    append({ entries: watermarks })
    for (const stateMachine of stateMachines.values()) stateMachine.beginEpoch()
  }
  last.replay(({ entries }) => {
    for (const entry of entries) apply(entry, last.number)
    append({ entries: entries.filter(({ kind }) => !MEMBERSHIP_KINDS.has(kind)) })
  })
  return [...stateMachines.values()]
}

/**
 * Decodes the reply cache at the start of a snapshot, without reading the state that follows it.
 *
 * @param pieces the encoded snapshot, in chunks of any size
 * @returns the cache, and the pieces that have been taken from the iterator
 * @throws NotSerializableError
 */
export const peekSnapshot = (pieces: Iterator<Uint8Array>) => {
  const decoder = new TokenDecoder(1)
  const taken: Array<Uint8Array> = []
  for (;;) {
    const next = pieces.next()
    if (next.done !== true) taken.push(next.value)
    for (const token of next.done === true ? decoder.end() : decoder.push(next.value))
      if (token.kind === "value" && token.key === 1)
        return { replyCache: new ReplyCache(token.value as object), taken }
    if (next.done === true) throw new NotSerializableError("invalid bytes: expected a snapshot")
  }
}

/** Identifies a state machine's snapshot at an index of its lane. */
export interface SavedState extends AppliedIndex {
  /** The name of the service that owns the state machine. */
  readonly service: string
}

/**
 * Yields the initial WAL records of a group that is restored from a snapshot.
 *
 * @param state the encoded snapshot, in chunks of any size
 */
export function* buildRestoreWal(
  { service, lane, index }: SavedState,
  state: Iterable<Uint8Array>
): Generator<WalRecord, void> {
  const protocol = getMethodId(service)
  let partNumber = 0
  for (const body of splitAtValues(state))
    yield { entries: [{ kind: "part", protocol, partNumber: partNumber++, body }] }
  yield {
    entries: [
      { kind: "installed", protocol, lane, index, body: NO_BYTES },
      { kind: "lowWatermark", lane, index: index + 1 }
    ]
  }
}

/** The entry kinds that describe the old epoch and its members, which recovery discards. */
const MEMBERSHIP_KINDS: ReadonlySet<WalEntry["kind"]> = new Set([
  "member",
  "heard",
  "heardBy",
  "epoch",
  "offered",
  "snapshotDue"
])

/**
 * Returns the WAL of the newest epoch that has begun here, preceded by the WALs that it depends on.
 * An epoch without a checkpoint depends on its predecessor even if it has installed a snapshot,
 * because it may have downloaded snapshots for only some of its state machines.
 */
const selectNeededWals = (logs: ReadonlyArray<EpochWal>): Array<EpochWal> => {
  const needed: Array<EpochWal> = []
  for (const log of logs.toReversed()) {
    let hasBegun = log.number === 1
    let hasCheckpoint = false
    log.replay(({ entries }) => {
      for (const { kind } of entries) {
        hasBegun ||= kind === "epoch"
        hasCheckpoint ||= kind === "checkpoint"
      }
    })
    // Later epochs build on the end of this log, which is missing. Discard them, because their
    // commands would be applied to the wrong state.
    if (log.isSalvaged === true) needed.length = 0
    if (hasBegun || needed.length > 0) needed.unshift(log)
    if (hasBegun && hasCheckpoint) break
  }
  return needed
}

/** Replays one lane's decisions in index order, to determine which of them were applied. */
class LaneReplay implements AppliedIndex {
  readonly lane: LaneKey
  index = 0
  /** Whether the epoch's stop sign has been applied, after which all decisions are ignored. */
  private isOver = false
  private readonly decided = new Map<number, DecidedEntry>()

  constructor(lane: LaneKey) {
    this.lane = lane
  }

  beginEpoch(): void {
    this.isOver = false
    this.decided.clear()
  }

  /**
   * Returns the entries that this entry causes to be applied, in order.
   *
   * @param isEnd whether the entry is a snapshot of the epoch's final state
   */
  handleEntry(
    entry: DecidedEntry | InstalledEntry,
    epoch: number,
    isEnd: boolean
  ): ReadonlyArray<WalEntry> {
    const applied: Array<WalEntry> = []
    if (entry.kind === "installed") {
      this.index = entry.index
      this.isOver = isEnd
      applied.push(entry)
    } else if (entry.index > this.index) this.decided.set(entry.index, entry)
    for (;;) {
      const next = this.decided.get(this.index + 1)
      if (next === undefined || this.isOver) return applied
      this.decided.delete(++this.index)
      // A previously recovered WAL also contains the stop signs of earlier epochs, which are
      // skipped.
      const end = next.items.findIndex(
        ({ call }) => call !== undefined && isStopSignSession(call.session) && call.index >= epoch
      )
      this.isOver = end >= 0
      applied.push(end < 0 ? next : { ...next, items: next.items.slice(0, end + 1) })
    }
  }
}
