/** The limits that a group file sets for all of its members, in production and in the simulator. */
import type { Limits } from "../base/limits.ts"
import type { ParsedGroup } from "./Group.ts"

/** Returns `limits` with the values that the group file sets. */
export const applyGroupLimits = (
  { stateBytesMax }: Pick<ParsedGroup, "stateBytesMax">,
  limits: Limits
): Limits => {
  if (stateBytesMax === limits.stateBytesMax) return limits
  return {
    ...limits,
    stateBytesMax,
    // A snapshot of a full state must fit in a state transfer. The factor of 2 allows for strings,
    // whose encoding can take two bytes for each byte that the application counts. The extra 32 MiB
    // is for the node's own data, such as cached results, whose size is independent of the limit.
    fetchBytesMax: Math.max(limits.fetchBytesMax, 2 * stateBytesMax + 2 ** 25),
    // The write-ahead log can be truncated only once a checkpoint is complete. Writing a large
    // state takes a long time, so the log needs room for the records that arrive in the meantime.
    logBytesMax: Math.max(limits.logBytesMax, 4 * stateBytesMax)
  }
}
