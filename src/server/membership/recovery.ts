/**
 * Disaster recovery: builds the WAL from which a group starts over.
 *
 * After permanent quorum loss, {@link buildRecoveryWal} converts one surviving member's WAL into
 * that of a new epoch in which that member is alone. Being a quorum by itself, the member then
 * decides the proposals that it had accepted. {@link buildRestoreWal} instead seeds a new group
 * from a backup. See docs/decisions/0038-recovery.md.
 */

import { NO_BYTES } from "../../base/bytes.ts"
import { splitAtValues } from "../../state/stateCodec.ts"
import { isSession, type LaneKey } from "../../wire/messages/laneKey.ts"
import { getMethodId } from "../../wire/messages/message.ts"
import { DISCARDED_STEP } from "../engine/calls/operatorCommands.ts"
import type { EffectStartedEntry, WalEntry, WalRecord } from "../engine/types/walRecord.ts"
import { CALL_STEP } from "../engine/voting/pendingEffects.ts"

/** The last index that a lane's state machine has applied. */
export interface AppliedIndex {
  readonly lane: LaneKey
  readonly index: number
}

/**
 * Passes the records of the new WAL to `append`. An epoch's log starts with the state that it has
 * inherited, so the log of the survivor's newest epoch is all that is needed.
 *
 * @param replay passes every record of that log to `each`, in order
 * @returns the index up to which each lane is decided without a gap
 */
export const buildRecoveryWal = (
  replay: (each: (record: WalRecord) => void) => void,
  append: (record: WalRecord) => void
): ReadonlyArray<AppliedIndex> => {
  const lanes = new Map<LaneKey, { index: number; readonly ahead: Set<number> }>()
  replay(({ entries }) => {
    for (const entry of entries) {
      if (entry.kind !== "decided" && entry.kind !== "installed") continue
      const lane = lanes.get(entry.lane) ?? { index: 0, ahead: new Set() }
      lanes.set(entry.lane, lane)
      if (entry.kind === "installed") lane.index = entry.index
      else lane.ahead.add(entry.index)
      while (lane.ahead.delete(lane.index + 1)) lane.index++
    }
    append({ entries: entries.filter(isKept).map(voidVote) })
  })
  return Array.from(lanes, ([lane, { index }]) => ({ lane, index }))
}

/** A discard without a quorum has only this entry, because its call ends at the next boot. */
const isKept = (entry: WalEntry): boolean =>
  !MEMBERSHIP_KINDS.has(entry.kind) || (entry.kind === "stepEnded" && entry.step === DISCARDED_STEP)

/**
 * In a group of one, the survivor's vote would decide a call that never had a quorum. The vote is
 * therefore addressed to nobody. Removing it would leave a hole in the sent log.
 */
const voidVote = (entry: WalEntry): WalEntry =>
  entry.kind === "phase" && isSession(entry.lane) ? { ...entry, to: [] } : entry

/**
 * Returns a log's pending Effects and its gaps. Recovery drops the Effects, because their votes
 * name the lost members.
 */
export const findPendingEffects = (replay: (each: (record: WalRecord) => void) => void) => {
  const pending = new Map<string, EffectStartedEntry>()
  let gaps = 0
  replay(({ entries }) => {
    for (const entry of entries) {
      if (entry.kind === "gaps") gaps = entry.count
      else if (entry.kind === "effectStarted") pending.set(`${entry.session}/${entry.index}`, entry)
      else if (entry.kind === "stepEnded" && entry.step !== CALL_STEP)
        pending.delete(`${entry.session}/${entry.index}`)
    }
  })
  return { effects: [...pending.values()], gaps }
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
  "effectStarted",
  "effectResumed",
  "stepEnded",
  "voted",
  "heard",
  "heardBy",
  "epoch",
  "checkpointDue",
  "unreached"
])
