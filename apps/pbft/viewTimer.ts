/**
 * The view-change timer, which decides when a replica stops waiting for the primary.
 *
 * Liveness requires a timeout that grows until it exceeds the network's delay, and fast failover
 * requires that it shrinks again. The timer counts ticks, which occur at a fixed interval, so the
 * other work of a tick (relaying calls, state transfer) does not slow down as the timeout grows.
 *
 * Large requests take time to transmit, and each replica receives them in a different order. A tick
 * therefore does not count while the primary serves enough bytes. This allowance ends once it has
 * served as many bytes as were pending, so it cannot censor a call by serving other clients. Two
 * bounded additions keep a client from using the allowance's end against a correct primary:
 * - The primary may be busy with calls that this replica never received from their clients.
 * - The primary may never have received a large call. The replica relays such a call only when the
 *   allowance ends, and then grants it once more.
 *
 * On a slow link, one proposal can outlast the allowance. The ticks in which it arrives neither
 * count nor use the allowance (see `Replication.pauseTimeout`).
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
import type { NodeId } from "quorate"
import { Replication } from "quorate/consensus"

export interface ViewTimer {
  /** The view at the last tick, and whether it was installed. */
  readonly view: number
  readonly active: boolean
  /** How many times the base timeout is doubled. */
  readonly backoff: number
  /** The numbers of the pending calls that the timer waits for. Without any, it is stopped. */
  readonly awaited: ReadonlyArray<number>
  /** Whether they include the oldest pending call. */
  readonly awaitsOldest: boolean
  /**
   * The number of ticks for which those calls have been waiting, and those beyond the allowance.
   */
  readonly elapsed: number
  readonly waited: number
  /**
   * The allowance, as positions in the stream of served bytes: the ticks so far have used it up to
   * `used`, and it cannot grow once `limit` has been served, plus the bytes that have been added to
   * `unseenBytes` since it was granted.
   */
  readonly allowance: {
    readonly used: number
    readonly limit: number
    readonly unseenBytes: number
  }
  /** Whether the allowance has ended before during this wait, and so cannot be granted again. */
  readonly hasLapsed: boolean
  readonly pause: Parameters<typeof Replication.pauseTimeout>[0]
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
  /** The numbers of the calls that the primary should propose next. */
  readonly nextBatch: ReadonlyArray<number>
  readonly calls: {
    readonly oldest: { readonly number: number } | undefined
    readonly get: (number: number) => { readonly bytes: number } | undefined
    readonly bytes: number
    readonly endedBytes: number
  }
  /** The total size of the calls of which this replica first learned from a pre-prepare. */
  readonly unseenBytes: number
  /** The served bytes that excuse one tick. */
  readonly bytesPerTick: number
  readonly tickMs: number
  /** The primary of `view`. See `Replication.pauseTimeout` for the next two fields. */
  readonly primary: NodeId
  readonly arrivedBytes: number
  readonly isSending: boolean
}

/** The most allowance that a primary can have in hand: enough for one request in transit. */
const ALLOWANCE_BYTES_MAX = 1_048_576

/** Covers the proposals that are in flight when a relayed call arrives, or that may overtake it. */
const UNSEEN_BYTES_MAX = 4 * ALLOWANCE_BYTES_MAX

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
  awaited: [],
  awaitsOldest: false,
  elapsed: 0,
  waited: 0,
  allowance: { used: 0, limit: 0, unseenBytes: 0 },
  hasLapsed: false,
  pause: undefined,
  stableTicks: 0,
  longestWait: 0,
  isReviewed: false
})

/** Returns the timer after one more tick. */
export const advanceTimer = (before: ViewTimer, observation: Observation): ViewTimer => {
  const timer = syncView(before, observation)
  const { nextBatch, calls, primary: leader } = observation
  const isWaiting =
    nextBatch.length > 0 && timer.awaited.some((number) => calls.get(number) !== undefined)
  const pause = Replication.pauseTimeout(timer.pause, { ...observation, leader, isWaiting })
  const next = isWaiting
    ? countTick(timer, observation, pause.ticks)
    : startWaiting(timer, observation)
  return reviewBackoff({ ...next, pause })
}

const grantAllowance = ({ calls: { bytes, endedBytes }, unseenBytes }: Observation) => ({
  used: endedBytes - Math.min(bytes, ALLOWANCE_BYTES_MAX),
  limit: endedBytes + bytes,
  unseenBytes
})

const startWaiting = (timer: ViewTimer, observation: Observation): ViewTimer => {
  const { nextBatch, calls } = observation
  const allowance = grantAllowance(observation)
  const awaitsOldest = nextBatch.includes(calls.oldest?.number ?? 0)
  return {
    ...timer,
    awaited: nextBatch,
    awaitsOldest,
    elapsed: 0,
    waited: 0,
    allowance,
    hasLapsed: false
  }
}

const countTick = (timer: ViewTimer, observation: Observation, pausedTicks: number): ViewTimer => {
  const { calls, unseenBytes, bytesPerTick, isLastPrimaryConnected } = observation
  const { allowance, awaited, waited } = timer
  const unseen = Math.min(unseenBytes - allowance.unseenBytes, UNSEEN_BYTES_MAX)
  const earned = Math.min(calls.endedBytes, allowance.limit + unseen)
  const used = Math.max(allowance.used, earned - ALLOWANCE_BYTES_MAX) + bytesPerTick
  const elapsed = timer.elapsed + 1
  if (pausedTicks > 0) return { ...timer, elapsed, waited: Math.max(0, waited + 1 - pausedTicks) }
  if (used <= earned && isLastPrimaryConnected)
    return { ...timer, elapsed, allowance: { ...allowance, used } }
  const isRenewed =
    !timer.hasLapsed && awaited.some((it) => (calls.get(it)?.bytes ?? 0) >= bytesPerTick)
  return {
    ...timer,
    elapsed,
    waited: waited + 1,
    hasLapsed: true,
    allowance: isRenewed ? grantAllowance(observation) : allowance
  }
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
