/**
 * Pauses the timeout of a leader while its proposal is arriving.
 *
 * On a slow link, a large proposal takes longer than a timeout that allows fast failover, and so
 * would the next leader's. Bytes that have arrived therefore cancel the time that they would have
 * taken at a minimum rate.
 *
 * Invariants:
 * - A pause only cancels ticks that have passed, so a leader that sends nothing gains no time.
 * - The pauses of one wait add up to at most {@link PAUSE_MS_MAX}, whatever the leader sends.
 */
import type { NodeId } from "../base/NodeId.ts"

/** One megabit per second. */
const BYTES_PER_MS_MIN = 125
/** Covers the largest proposal at the minimum rate. */
const PAUSE_MS_MAX = 10_000

/**
 * What a node keeps in volatile state from one tick of its timeout to the next.
 * @inline
 */
type Pause = {
  /** The ticks that this one cancels, starting with itself. Subtract them from the time waited. */
  readonly ticks: number
  /** The pause that the leader has earned during this wait, in milliseconds. */
  readonly earnedMs: number
  readonly leader: NodeId
  readonly arrivedBytes: number
}

/**
 * What a node observes at one tick of its timeout.
 * @inline
 */
interface Tick {
  /** The node that is being timed, or 0 if there is none. */
  readonly leader: NodeId
  /** The context's `arrivedBytes(leader)`. */
  readonly arrivedBytes: number
  /** Set on the leader while it has large calls, because it cannot see its proposals arrive. */
  readonly isSending?: boolean
  /** Whether the node is still waiting for the same progress as at the last tick. */
  readonly isWaiting: boolean
  /** The interval between ticks, in milliseconds. */
  readonly tickMs: number
}

/**
 * Decides how many ticks of a leader's timeout do not count, because a large message from it is
 * arriving at 1 Mbit/s or more. That is at most 10 seconds for each wait.
 *
 * @param before the result of the last tick, or `undefined` at the first
 */
export const pauseTimeout = (before: Pause | undefined, tick: Tick): Pause => {
  const { leader, arrivedBytes, isSending, isWaiting, tickMs } = tick
  if (before?.leader !== leader || !isWaiting)
    return { ticks: 0, earnedMs: 0, leader, arrivedBytes }
  const sendingMs = isSending ? tickMs : (arrivedBytes - before.arrivedBytes) / BYTES_PER_MS_MIN
  const earnedMs = Math.min(before.earnedMs + sendingMs, PAUSE_MS_MAX)
  const ticks = Math.floor(earnedMs / tickMs) - Math.floor(before.earnedMs / tickMs)
  return { ticks, earnedMs, leader, arrivedBytes }
}
