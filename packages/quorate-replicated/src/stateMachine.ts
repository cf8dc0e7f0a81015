/**
 * The replicated state machine of a service. It contains the service's state and a bounded history
 * of recent entries, which deduplicates retried calls and serves the change feed.
 *
 * An entry carries patches that are valid only for the state from which they were computed, but
 * Paxos may interleave entries from different leaders. Each entry therefore references its parent.
 * If another entry has followed that parent, every replica skips the entry, and its caller retries.
 *
 * Invariant: the applied entries form a single chain, and `index` counts only applied entries.
 *
 * @source Junqueira, Reed and Serafini, Zab: high-performance broadcast for primary-backup systems,
 * DSN 2011, section 2: the primary order
 */

import { Table } from "quorate"
import { decodePatches } from "./cluster/entries.ts"
import type { Entry, Patch, Pause } from "./entry.ts"
import {
  appendRecord,
  decodeRecorded,
  encodeRecorded,
  findInHistory,
  getRecord,
  type History,
  isInHistory,
  makeHistory,
  type RecordedOutcome
} from "./history.ts"
import { findRetained, type KeyStore, retain } from "./idempotency.ts"
import { concatAll } from "./internal/pure.ts"
import { advanceLineage, BOOTSTRAPPED, type Lineage } from "./position.ts"
import { type Box, makeBox } from "./state/draft.ts"
import { applyPatches } from "./state/patches.ts"
import { measure } from "./state/stateSize.ts"

/** The replicated data. Only the functions in this file modify it. */
export interface Machine<State> extends KeyStore {
  /** The state before `pendingPatches`. The box holds `undefined` until the first term begins. */
  base: Box<State>
  /** The patches of each applied entry that has not been flushed into `base` yet. */
  pendingPatches: ReadonlyArray<ReadonlyArray<Patch>>
  /** The size of the state, including the changes in `pendingPatches`. */
  stateBytes: number
  /** The version of the state's schema, or 0 if there is no state yet. */
  version: number
  /** The `shapeDigest` of the current term's first entry. */
  shapeDigest: number
  /** The pause that the latest entries belong to, if any. It may have expired. */
  pause: Pause | null
  /** The fragments received so far of patches that are too large for one entry. */
  parts: ReadonlyArray<Uint8Array>
  /** The index of the last applied entry, whose ID is `lastId`. */
  index: number
  lastId: string
  /** Distinguishes these indexes from the same indexes in another group. */
  lineage: Lineage
  /** The index of the current term's first entry. */
  term: number
  /** The cluster time of the last entry. It never decreases. */
  timeMs: number
  readonly history: History
}

/** The maximum size of an encoded log entry. */
export const ENTRY_BYTES_MAX = 1_000_000

export const makeMachine = <State>(): Machine<State> => ({
  base: { state: undefined as State },
  pendingPatches: [],
  stateBytes: measure(undefined),
  version: 0,
  shapeDigest: 0,
  pause: null,
  parts: [],
  index: 0,
  lastId: "",
  lineage: BOOTSTRAPPED,
  term: 0,
  timeMs: 0,
  history: makeHistory(),
  keys: new Table(),
  keyExpiries: new Table(),
  keyBytes: 0
})

/** Returns the index of the oldest entry in the history. */
const getOldestIndex = ({ history, index }: Machine<unknown>): number => index + 1 - history.size

/** Returns the index at which a call was executed, if the group still remembers the call. */
export const findCallIndex = (machine: Machine<unknown>, call: string): number | undefined =>
  findInHistory(machine, call) ?? findRetained(machine, call)?.index

/** Returns a call's outcome, if the group still remembers the call. */
export const findOutcome = (
  machine: Machine<unknown>,
  call: string
): RecordedOutcome | undefined => {
  const index = findInHistory(machine, call)
  const record = index === undefined ? findRetained(machine, call) : getRecord(machine, index)
  return record && decodeRecorded(record.outcome)
}

/**
 * Returns true if the history contains every entry after `index`. Only then does a call's absence
 * from the history prove that the call has not been executed since that index.
 */
export const hasHistoryAfter = (machine: Machine<unknown>, index: number): boolean =>
  getOldestIndex(machine) <= index + 1

/** Bounds the size of a snapshot, which includes pending patches of up to a megabyte per entry. */
const PENDING_PATCHES_MAX = 32

/** Returns the current state, which is immutable. */
export const getState = <State>(machine: Machine<State>): State => flushPatches(machine).state

/**
 * Applies the pending changes in one batch, which speeds up a restart, and returns the state.
 *
 * @throws Error if the changes were computed from a different state
 */
export const flushPatches = <State>(machine: Machine<State>): Box<State> => {
  const { pendingPatches } = machine
  // A state that was decoded from a snapshot is not frozen yet.
  const base = Object.isFrozen(machine.base) ? machine.base : makeBox(machine.base.state)
  try {
    machine.base = pendingPatches.length === 0 ? base : applyPatches(base, pendingPatches.flat())
  } catch (cause) {
    // Leave the patches pending, so that later flushes fail too. Readers then never see a wrong
    // state, and the replica halts when it next computes a digest of its state.
    const problem = `committed changes up to index ${machine.index} do not apply to the local state`
    throw new Error(`replica state diverged: ${problem}; replace this replica`, { cause })
  }
  machine.pendingPatches = []
  return machine.base
}

export const isPaused = ({ pause }: Machine<unknown>, timeMs: number): boolean =>
  pause !== null && timeMs < pause.untilMs

export const makePauseEntry = (id: string, timeMs: number, pause: Pause): Entry => {
  return { id, parent: "", call: id, timeMs, patches: [], result: undefined, pause }
}

/**
 * A pause needs no particular parent, because it changes nothing in the state. It could otherwise
 * never overtake a busy leader's entries. It is skipped if it is obsolete or would extend a pause.
 */
const canFollow = (machine: Machine<unknown>, { parent, pause, timeMs }: Entry): boolean =>
  pause === undefined
    ? parent === machine.lastId
    : pause.version > machine.version &&
      pause.untilMs > machine.timeMs &&
      !isPaused(machine, timeMs)

/** Applies a committed entry, unless it cannot follow the last entry or duplicates a call. */
export const applyEntry = <State>(machine: Machine<State>, entry: Entry): void => {
  if (!canFollow(machine, entry) || isInHistory(machine, entry.call)) return
  const { part, termVersion, pause } = entry
  if (part === undefined) {
    const patches = entry.patches ?? decodePatches(concatAll(machine.parts))
    machine.pendingPatches = [...machine.pendingPatches, patches]
    // Patches accumulate only while nothing reads the state, as during WAL replay.
    if (machine.pendingPatches.length === PENDING_PATCHES_MAX) flushPatches(machine)
  }
  // The first fragment discards any fragments that an earlier attempt left behind.
  const parts = part === undefined || part.index === 0 ? [] : machine.parts
  machine.parts = part === undefined ? [] : [...parts, part.bytes]
  machine.stateBytes = entry.stateBytes ?? machine.stateBytes
  machine.lastId = entry.id
  machine.lineage = advanceLineage(machine.lineage, entry)
  machine.index++
  machine.timeMs = Math.max(machine.timeMs, entry.timeMs)
  if (part === undefined) machine.pause = pause ?? null
  if (termVersion !== undefined || pause !== undefined) machine.term = machine.index
  const isMigration = machine.version > 0 && (termVersion ?? 0) > machine.version
  machine.version = termVersion ?? machine.version
  machine.shapeDigest = entry.shapeDigest ?? machine.shapeDigest
  const { call, name, result, failure } = entry
  const outcome = encodeRecorded({ version: machine.version, result, failure })
  appendRecord(machine.history, call, { outcome, name, isMigration })
  retain(machine, entry, { index: machine.index, outcome })
}

/** An upper bound on the number of entries that a recovery can lose. */
const LOST_ENTRIES_MAX = 1e9

/**
 * Prepares a state that was recovered or restored, and may be missing the last entries. A fencing
 * token is the index of a term's first entry, and a lost entry may have issued one. This function
 * therefore skips all indexes that lost entries could have used, so that tokens keep increasing.
 *
 * @param name identifies the recovery, and is the same at every replica
 */
export const recover = (machine: Machine<unknown>, name: string): void => {
  machine.index += LOST_ENTRIES_MAX
  machine.lineage = { startIndex: machine.index, startId: name, id: "" }
  // The operators must finalize any unfinished upgrade again.
  machine.pause = null
  // A backup contains the state, but not its size.
  machine.stateBytes = measure(getState(machine))
}
