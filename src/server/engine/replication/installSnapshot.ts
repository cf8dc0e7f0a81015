/**
 * Brings a lagging state machine up to date by fetching and installing a snapshot.
 *
 * The protocol or catchUp.ts chooses the snapshot, and the host downloads it (src/server/transfer).
 * This module tracks the fetch, decodes the result over several ticks and installs it.
 *
 * Invariants:
 * - A lane fetches at most one snapshot at a time.
 * - A snapshot is installed only if it is ahead of the applied index, and is logged in the same
 *   step.
 */

import { assert } from "../../../base/assert.ts"
import { bytesEqual, NO_BYTES } from "../../../base/bytes.ts"
import { mark } from "../../../base/coverageMark.ts"
import type { NodeId } from "../../../base/NodeId.ts"
import { tryOrUndefined } from "../../../base/tryOrUndefined.ts"
import { decodeTrusted } from "../../../state/stateCodec.ts"
import { rejectPendingAttempts } from "../calls/replies.ts"
import type { EngineState } from "../engineState.ts"
import { resumeLane } from "../peers/voteRouting.ts"
import type { Input } from "../types/input.ts"
import type { WantedSnapshot } from "../types/snapshot.ts"
import type { InstalledEntry } from "../types/walRecord.ts"
import { runLaneHook } from "../voting/steps.ts"
import { addCheckpoint, settleCheckpoints, takeCheckpoint } from "./checkpoints.ts"
import { execute, raiseLowWatermark } from "./execution.ts"
import { serveReads } from "./reads.ts"
import type { DecodedSnapshot } from "./snapshotDecoder.ts"
import type { StateMachineRunner } from "./stateMachine.ts"

/** Starts a state transfer or adds sources to it, unless a different snapshot is being fetched. */
export const fetchState = (
  state: EngineState,
  { lane, protocol, decoder }: StateMachineRunner,
  wanted: WantedSnapshot,
  from: ReadonlyArray<NodeId>
): void => {
  const { index, digest, length } = wanted
  if (index <= lane.applied) return state.outbox.count("install_old")
  if (decoder.isActive) return state.outbox.count("fetch_busy")
  const { fetching: current = wanted } = lane
  // Compare only digests. No-ops leave the state unchanged, so one digest can have several indexes.
  if (!bytesEqual(current.digest, digest)) {
    state.outbox.emit({ kind: "fetchWaiting", protocol: protocol.id })
    return state.outbox.count("fetch_busy")
  }
  lane.fetching = current
  state.outbox.emit({ kind: "fetch", protocol: protocol.id, digest, length, from })
}

/** Handles the result of a state transfer: the snapshot's bytes, or the reason for the failure. */
export const handleFetched = (
  state: EngineState,
  { protocol, digest, result, manifest = NO_BYTES }: Extract<Input, { kind: "fetched" }>
): void => {
  const machine = state.machines.get(protocol)
  const wanted = machine?.lane.fetching
  if (machine === undefined || wanted === undefined) return
  if (!bytesEqual(wanted.digest, digest)) return
  if (typeof result !== "string") {
    machine.decoder.begin({ bytes: result, manifest })
    return installFetched(state, machine)
  }
  // A `fetch` that the host receives just after the download has ended starts a second download.
  // Its failure is irrelevant, because the node already has the snapshot.
  if (machine.decoder.isActive) return
  state.outbox.report("fetch_failed", `${machine.lane.key}/${wanted.index}: ${result}`)
  endFetch(state, machine)
}

/** Decodes the next part of a fetched snapshot, and installs the snapshot when it is complete. */
const installFetched = (state: EngineState, machine: StateMachineRunner): void => {
  const decoded = machine.decoder.advance(machine.stepBytes)
  if (decoded !== undefined) endFetch(state, machine, decoded)
}

/** Continues decoding fetched snapshots. Decoding spans ticks so that the node stays responsive. */
export const decodeFetched = (state: EngineState): void => {
  // Take one at a time, because the WAL can split only one snapshot per step into several records.
  for (const machine of state.machines.values())
    if (machine.decoder.isActive) return installFetched(state, machine)
}

const endFetch = (
  state: EngineState,
  machine: StateMachineRunner,
  decoded?: DecodedSnapshot
): void => {
  const { lane } = machine
  assert(lane.fetching !== undefined, "a fetch must end only once")
  const wanted = lane.fetching
  lane.fetching = undefined
  // A checkpoint's digest is announced in the same step.
  if (decoded !== undefined)
    machine.manifestBuilder.withKnown(decoded, () =>
      installSnapshot(state, machine, wanted, decoded.parts)
    )
  if (lane.applied < wanted.index)
    runLaneHook(state, "onLagging", lane.key, { lowWatermark: wanted.index + 1 })
}

const installSnapshot = (
  state: EngineState,
  machine: StateMachineRunner,
  { index, position }: WantedSnapshot,
  parts: unknown
): void => {
  if (index <= machine.lane.applied) return state.outbox.count("install_old")
  if (!machine.install(index, parts))
    return state.outbox.report("ignored", "failed to decode a snapshot")
  mark("P5: a node installed a snapshot")
  if (position !== undefined) addCheckpoint(state, machine, index, position)
  state.outbox.log(machine.toInstalledEntry(machine.snapshot()))
  // The protocol must move to this index before it sees a later decision.
  takeCheckpoint(state, machine)
  settleCheckpoints(state, machine)
  runLaneHook(state, "onSnapshotInstalled", machine.lane.key, { index })
  resumeStateMachine(state, machine)
  rejectPendingAttempts(state, machine.protocol)
}

/** Starts a new log with the previous epoch's final state, so that a restart needs no other. */
export const inheritState = (
  state: EngineState,
  { protocol, snapshot, pieces }: Extract<Input, { kind: "inherit" }>
): void => {
  const machine = state.machines.get(protocol)
  assert(!state.booted && machine !== undefined, "a state must be inherited before the boot")
  const [{ index, digest, length }, lane] = [snapshot, machine.lane.key]
  const parts = tryOrUndefined(() => decodeTrusted(pieces))
  if (!machine.install(index, parts))
    return state.outbox.halt("failed to decode the state of the previous epoch")
  state.outbox.log({ kind: "inherited", protocol, lane, index, digest, length })
  // This epoch's members must not vote again on indexes that the previous epoch decided.
  raiseLowWatermark(state, { kind: "lowWatermark", lane, index: index + 1 })
}

/** Installs a snapshot from the WAL during replay. */
export const replayInstalled = (state: EngineState, entry: InstalledEntry): void => {
  const machine = state.machines.get(entry.protocol)
  if (machine?.lane.key !== entry.lane || entry.index < machine.lane.applied) return
  if (machine.install(entry.index, machine.decoder.decode(entry.body)))
    resumeStateMachine(state, machine)
  else state.outbox.halt(`failed to decode the logged snapshot of ${entry.lane}/${entry.index}`)
}

/** Resumes reads and execution after a snapshot was installed, interrupting any obsolete Effect. */
const resumeStateMachine = (state: EngineState, machine: StateMachineRunner): void => {
  const { token } = machine
  if (token !== 0) {
    machine.token = 0
    state.outbox.emit({ kind: "interrupt", token })
  }
  resumeLane(state, machine.lane)
  serveReads(state, machine)
  execute(state, machine)
}
