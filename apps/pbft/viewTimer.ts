/**
 * The view-change timer, which decides when a replica stops waiting for the primary.
 *
 * Liveness requires a timeout that grows until it exceeds the network's delay, and fast failover
 * requires that it shrinks again. The timer counts ticks, which occur at a fixed interval, so the
 * other work of a tick (relaying calls, state transfer) does not slow down as the timeout grows.
 *
 * Invariants:
 * - The timeout doubles once per view change, however many views the replica skips.
 * - Within a view, the backoff never shrinks while the replica is waiting for a call.
 * - After {@link STABLE_TICKS} ticks in one view, the timeout depends only on how long calls waited
 *   during those ticks. If none was late, or there were no calls, it returns to the base timeout.
 *   That includes a view that has not begun, in which an idle group can stay for any time.
 * - A primary that has served for that long and then disconnects does not pass its backoff on.
 * - The timer is volatile, so a replica restarts with the base timeout.
 *
 * @source Castro and Liskov, OSDI 1999, section 4.5.2
 */

export interface ViewTimer {
  /** The view at the last tick, and whether it was installed. */
  readonly view: number
  readonly active: boolean
  /** How many times the base timeout is doubled. */
  readonly backoff: number
  /**
   * The timer waits for all pending calls up to this call number, or is stopped if it is 0. Calls
   * are numbered in order of arrival.
   */
  readonly lastCall: number
  /** The number of ticks for which those calls have been waiting. */
  readonly waited: number
  /** The ticks since `reviewBackoff` last reconsidered the backoff, and the longest wait since. */
  readonly stableTicks: number
  readonly longestWait: number
  /** Whether `reviewBackoff` has reconsidered the backoff in this view. */
  readonly isReviewed: boolean
}

/** What a replica observes at one tick. */
export interface Observation {
  readonly view: number
  readonly active: boolean
  /** Whether the node that was the primary at the last tick is connected. */
  readonly isLastPrimaryConnected: boolean
  /** The number of the oldest open call, if there is one. */
  readonly oldestCall: number | undefined
  /**
   * The number of the last call that fits in the primary's next batch. It is 0 if no call is
   * pending, or if this replica is behind and so cannot blame the primary for a delay.
   */
  readonly lastCall: number
}

/** The base timeout, in ticks. */
const BASE_TICKS = 2
/** The timeout is at most 64 times the base timeout. */
const BACKOFF_MAX = 6
/**
 * The number of ticks between two reviews of the backoff. With a shorter period, the replicas on
 * a busy machine replaced one correct primary after another.
 */
export const STABLE_TICKS = 8

export const startTimer = (view: number, active: boolean, backoff = 0): ViewTimer => ({
  view,
  active,
  backoff,
  lastCall: 0,
  waited: 0,
  stableTicks: 0,
  longestWait: 0,
  isReviewed: false
})

/** Returns the timer after one more tick. */
export const advanceTimer = (before: ViewTimer, observation: Observation): ViewTimer => {
  const timer = syncView(before, observation)
  const { oldestCall = Number.POSITIVE_INFINITY, lastCall } = observation
  const isLate = lastCall > 0 && oldestCall <= timer.lastCall
  return reviewBackoff(
    isLate ? { ...timer, waited: timer.waited + 1 } : { ...timer, lastCall, waited: 0 }
  )
}

/**
 * The backoff gives a slow primary more time. A disconnected primary gets only the base timeout.
 * This does not affect liveness, because correct replicas eventually stay connected.
 */
export const hasExpired = ({ waited, backoff }: ViewTimer, isPrimaryConnected: boolean): boolean =>
  waited >= BASE_TICKS * 2 ** (isPrimaryConnected ? backoff : 0)

/** A primary has one full timeout to begin its view, and another to serve the first calls. */
const syncView = (timer: ViewTimer, observation: Observation): ViewTimer => {
  const { view, active, isLastPrimaryConnected } = observation
  if (view <= timer.view)
    return active === timer.active ? timer : startTimer(view, active, timer.backoff)
  // Reset the backoff if the last primary served calls and then disconnected. That view did not end
  // because the timeout was too short, and a Byzantine primary may have kept the backoff high by
  // serving slowly. The reset preserves liveness: `isReviewed` is set only while no call is late,
  // so the backoff still grows across views that make no progress.
  const backoff = timer.isReviewed && !isLastPrimaryConnected ? 0 : timer.backoff
  return startTimer(view, active, Math.min(backoff + 1, BACKOFF_MAX))
}

/** Lowers the timeout to the smallest one that is more than twice the longest recent wait. */
const reviewBackoff = (timer: ViewTimer): ViewTimer => {
  if (timer.backoff === 0) return timer
  const stableTicks = timer.stableTicks + 1
  const longestWait = Math.max(timer.longestWait, timer.waited)
  if (stableTicks < STABLE_TICKS || timer.waited > 0) return { ...timer, stableTicks, longestWait }
  const needed = Math.ceil(Math.log2(longestWait + 1))
  const backoff = Math.min(timer.backoff, needed)
  return { ...timer, backoff, stableTicks: 0, longestWait: 0, isReviewed: true }
}
