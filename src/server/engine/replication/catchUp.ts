/**
 * Decides when a node that is behind a stable checkpoint fetches its snapshot.
 *
 * The others advance during each transfer, so a node that fetched whenever it paused would never
 * catch up. Nor would one that waited too long, because the next transfer then takes as long as the
 * last. The node therefore checks its lag periodically, and fetches unless it is closing in from
 * messages. Closing in has a deadline, because a Byzantine leader could otherwise keep the node
 * behind by sending it one old proposal at a time.
 */

import type { EngineState } from "../engineState.ts"
import { fetchState } from "./installSnapshot.ts"
import type { StateMachineRunner } from "./stateMachine.ts"

/** What a lagging node observed at its last check. */
export interface Lag {
  /** The index that the node had applied, or would have after its transfer. */
  readonly applied: number
  /** The number of indexes from there to the stable checkpoint. */
  readonly behind: number
  readonly nextCheckMs: number
  /** An index that the node must reach in time, however steadily it is closing in. */
  readonly deadline: { readonly index: number; readonly atMs: number }
}

/** The time between two checks, in addition to a quarter of the fastest transfer. */
const CHECK_MS = 250

/** Runs on every tick. */
export const catchUp = (state: EngineState, machine: StateMachineRunner): void => {
  const { atMs, limits, system, self } = state
  const { lane, lag: before } = machine
  const { stable } = lane
  if (stable === undefined || stable.index <= lane.applied) return void (machine.lag = undefined)
  if (before !== undefined && atMs < before.nextCheckMs) return
  const applied = Math.max(lane.applied, lane.fetching?.index ?? 0)
  const behind = stable.index - applied
  const transferMs = (1_000 * stable.length) / limits.fetchBytesPerSecond
  const deadline =
    before !== undefined && before.deadline.index > applied
      ? before.deadline
      : { index: stable.index, atMs: atMs + 2 * (CHECK_MS + transferMs) }
  machine.lag = { applied, behind, nextCheckMs: atMs + CHECK_MS + transferMs / 4, deadline }
  if (before === undefined) return
  const isClosingIn = applied > before.applied && (behind <= lane.window || behind < before.behind)
  if (isClosingIn && atMs <= deadline.atMs) return
  // Other members than the signers may hold the snapshot by now.
  const peers = system.members.filter((node) => node !== self)
  fetchState(state, machine, stable, peers)
}
