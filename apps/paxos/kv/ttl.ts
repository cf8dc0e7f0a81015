/**
 * Key expiry. The store has a logical clock that counts seconds and advances only through `tick`
 * commands, so every node deletes an expired key at the same position in the log.
 *
 * No key expires early. A node reads the logical clock, waits one second by its own clock, and
 * submits a `tick` with the value that it read. If another node ticked first, the value is stale
 * and the command has no effect. The logical clock therefore never outruns a correct clock,
 * regardless of the leader, the machines' dates or the number of nodes that tick. It stops while
 * the group has no quorum.
 *
 * Expiring keys by the commands' timestamps (`timeMs`) would avoid the ticks. However, those
 * timestamps come from the leader's clock. After a failover to a leader with a wrong date, they
 * could jump ahead by years and expire every key at once.
 */
import type { ReadOnly } from "quorate"
import { COMMAND_BYTES_MAX } from "./commands.ts"
import { getItemBytes } from "./query.ts"
import type { Change, State } from "./state.ts"

/** Orders keys by expiry time. The fixed-width prefix makes the strings sort numerically. */
const toExpiryKey = (second: number, key: string): string => `${1e15 + second}${key}`
const EXPIRY_DIGITS = 16

/** Writes an item, and restarts its TTL if it has one. */
export const putItem = (state: State, { key, value = "", revision, ttl }: Change): void => {
  clearExpiry(state, key)
  if (ttl === undefined) {
    state.items.set(key, { value, revision })
    return
  }
  // The next tick may arrive immediately, so it does not count as a full second.
  const expiresAt = state.seconds + 1 + ttl
  state.items.set(key, { value, revision, ttl, expiresAt })
  state.expiryIndex.set(toExpiryKey(expiresAt, key), 0)
}

export const deleteItem = (state: State, key: string): void => {
  clearExpiry(state, key)
  state.items.delete(key)
}

const clearExpiry = ({ items, expiryIndex }: State, key: string): void => {
  const endsAt = items.get(key)?.expiresAt
  if (endsAt !== undefined) expiryIndex.delete(toExpiryKey(endsAt, key))
}

export const renewTtl = (state: State, key: string): void => {
  const item = state.items.get(key)
  if (item?.ttl !== undefined) putItem(state, { key, ...item })
}

/**
 * Returns the keys that expire at the next tick. Their size is limited like a command's, because a
 * result must be able to hold all changes of a revision. Any remaining keys expire at a later tick.
 */
export const getExpiredKeys = ({
  seconds,
  expiryIndex
}: ReadOnly<State>): ReadonlyArray<string> => {
  const keys: Array<string> = []
  let bytes = 0
  for (const [expiryKey] of expiryIndex.entries()) {
    const key = expiryKey.slice(EXPIRY_DIGITS)
    bytes += getItemBytes(key)
    const isFull = keys.length > 0 && bytes > COMMAND_BYTES_MAX
    if (isFull || expiryKey >= toExpiryKey(seconds + 2, "")) break
    keys.push(key)
  }
  return keys
}
