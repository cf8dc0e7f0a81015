/** The policy that decides how many slots a leader keeps in flight. */

/** The number of slots in flight that is always allowed. See {@link shouldPropose}. */
const PIPELINE_DEPTH = 2
const PIPELINE_DEPTH_MAX = 8
const SLOT_MS = 20

/**
 * Returns true if a leader should propose its pending calls now, in a new slot of the log.
 *
 * Normally only two slots may be in flight, so calls that arrive in the meantime accumulate into a
 * large batch. When slots commit slowly, as over a WAN, that wait would add too much latency. The
 * leader may therefore propose another slot every 20 ms, up to eight in flight.
 *
 * @param underWay the number of slots that have been proposed but not applied
 * @param proposedMs the time of the last proposal, in milliseconds
 * @param nowMs the current time on the same clock
 */
export const shouldPropose = (underWay: number, proposedMs: number, nowMs: number): boolean =>
  underWay < PIPELINE_DEPTH || (underWay < PIPELINE_DEPTH_MAX && nowMs >= proposedMs + SLOT_MS)
