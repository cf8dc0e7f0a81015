/**
 * Starts some runs with log indexes and call numbers just below 2^31 or 2^32, where 32-bit
 * arithmetic and 32-bit fields overflow.
 *
 * A real group takes weeks to get there, so the simulator skips ahead. Every node begins as if it
 * had already applied that many log indexes and received that many calls. Nodes support starting
 * in the middle of a log, because they also do so after a membership change.
 */
import { Prng } from "../../../base/prng.ts"
import type { Engine } from "../../../server/engine/engine.ts"
import type { SimulateOptions } from "./simulateOptions.ts"

/** The maximum distance to the boundary, which is small enough that nearly every run crosses it. */
const REMAINING_MAX = 6

/** Returns the number of indexes and calls that a run skips, which is 0 in two runs of three. */
export const drawSkipped = ({
  seed,
  highIndexes = false
}: Pick<SimulateOptions, "seed" | "highIndexes">): number => {
  // A separate generator leaves all other choices of the run unchanged. It must also differ from
  // the generators of `drawSizes` and `drawDecommissions`, or the choices would be correlated.
  const random = new Prng(seed).fork().fork().fork()
  if (!highIndexes || !random.chance(333)) return 0
  return random.pick([2 ** 31, 2 ** 32]) - 1 - random.below(REMAINING_MAX)
}

/** Advances the counters of a new engine. Call it before the engine replays its log. */
export const skipAhead = ({ state }: Engine, skipped: number): void => {
  for (const { calls } of state.handlers.protocols.values()) calls.skip(skipped)
  // After a membership change, the log continues from where the previous members left it.
  if (state.epoch.number > 1) return
  for (const { lane } of state.machines.values()) {
    lane.applied = skipped
    lane.raiseWatermark(skipped + 1)
  }
}
