/**
 * The rule by which every replicated state machine enforces `stateBytesMax`.
 *
 * A replica that has lost its disk needs a snapshot of the state, and snapshots above a size limit
 * are not transferred. A group must therefore reject writes before its state reaches that size.
 */

/**
 * Returns true if a write must be rejected. A write that does not grow the state is always allowed,
 * even above the limit, so that clients can free space.
 *
 * @param bytes the size of the state before the write
 * @param growth the number of bytes that the write adds, which is negative if the state shrinks
 */
export const exceedsStateLimit = (bytes: number, growth: number, stateBytesMax: number): boolean =>
  growth > 0 && bytes + growth > stateBytesMax

/** Returns the error message for a write that would have grown the state to `bytes`. */
export const formatStateFull = (bytes: number, stateBytesMax: number): string =>
  `state is full: the write would grow it to ${bytes} bytes (limit: ${stateBytesMax}); ` +
  "delete data or raise stateBytesMax"
