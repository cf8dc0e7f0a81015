/**
 * Slows the heartbeat of a group that has no calls.
 *
 * An idle leader proves that it is alive by proposing no-ops, which every node must persist. The
 * no-ops and the election timeout are both driven by a periodic tick (see election.ts), so nodes
 * save disk writes by ticking less often while no client is waiting. A call restores the normal
 * interval on each node that it reaches, so failover is as fast as usual from then on.
 */
import type { ReadOnly } from "quorate"
import { isLeader, type State, type When } from "./state.ts"

/**
 * The time without calls after which a follower is idle. The leader waits twice as long, so that
 * its heartbeat does not slow down while followers still expect the normal rate.
 */
const IDLE_AFTER_MS = 5_000
/** The factor by which an idle node lengthens its tick interval. */
const IDLE_TICK_FACTOR = 5
/** The minimum interval between updates of `lastActivityMs`. */
const ACTIVITY_INTERVAL_MS = 1_000

const isIdle = (state: ReadOnly<State>, uptimeMs: number): boolean =>
  uptimeMs > state.lastActivityMs + (isLeader(state) ? 2 : 1) * IDLE_AFTER_MS

type Context = Parameters<When>[0]

/** Returns the delay until the next tick, which is longer on an idle node. */
export const getNextTickDelayMs = (
  { state, clock }: Pick<Context, "state" | "clock">,
  tickMs: number
): number => (isIdle(state, clock.uptimeMs) ? IDLE_TICK_FACTOR * tickMs : tickMs)

/** Records the arrival of a call. An idle node ticks immediately to resume its normal interval. */
export const recordActivity = ({
  state,
  clock: { uptimeMs },
  update,
  setTimer
}: Pick<Context, "state" | "clock" | "update" | "setTimer">) => {
  if (uptimeMs < state.lastActivityMs + ACTIVITY_INTERVAL_MS) return []
  const recordCall = update.lastActivityMs(uptimeMs)
  return isIdle(state, uptimeMs) ? [recordCall, setTimer("tick", 0)] : recordCall
}
