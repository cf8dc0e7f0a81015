/**
 * The store deletes keys with a TTL after their time. It counts the seconds itself, with commands
 * like any others. So all nodes delete a key at the same place of the one order.
 *
 * Why does no key go too early? A node sees how many seconds the store has counted, waits for a
 * second by its own clock, and submits `tick` with that number. If another node was faster,
 * the number is an old one, and nothing happens. So the store never counts faster than a clock
 * that runs right, whoever leads, whatever date a machine has, and however many nodes count.
 * While the group has no quorum, its time stands still.
 *
 * The time in commands (`timeMs`) would need no counting. But it is that of the leader, and may be
 * years ahead when another one leads.
 */
import type { ReadOnly } from "quorate"
import { COMMAND_BYTES_MAX } from "./commands.ts"
import { getItemBytes } from "./query.ts"
import type { Change, State } from "./store.ts"

/** Sorts keys by the second in which they go. Numbers of one length sort like texts. */
const toExpiryKey = (second: number, key: string): string => `${1e15 + second}${key}`
const EXPIRY_DIGITS = 16

/** Writes an item. A temporary one has its whole time from now on. */
export const putItem = (state: State, { key, value = "", revision, ttl }: Change): void => {
  clearExpiry(state, key)
  if (ttl === undefined) return void state.items.set(key, { value, revision })
  // The store may count its next second at once, so that one is not a whole one.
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
 * The keys that go when the store has counted one more second. They are as many as a command may
 * write: an answer must have room for all changes of a revision. The others go a second later.
 */
export const getExpiredKeys = ({
  seconds,
  expiryIndex
}: ReadOnly<State>): ReadonlyArray<string> => {
  const keys: Array<string> = []
  let bytes = 0
  for (const [place] of expiryIndex.entries()) {
    const key = place.slice(EXPIRY_DIGITS)
    bytes += getItemBytes(key)
    const isFull = keys.length > 0 && bytes > COMMAND_BYTES_MAX
    if (isFull || place >= toExpiryKey(seconds + 2, "")) break
    keys.push(key)
  }
  return keys
}
