/**
 * The store deletes temporary keys after their time. It counts the seconds itself, with commands
 * like any others. So all nodes delete a key at the same place of the one order.
 *
 * Why does no key go too early? A node sees how many seconds the store has counted, waits for a
 * second by its own clock, and submits `second` with that number. If another node was faster,
 * the number is an old one, and nothing happens. So the store never counts faster than a clock
 * that runs right, whoever leads, whatever date a machine has, and however many nodes count.
 * While the group has no quorum, its time stands still.
 *
 * The time in commands (`timeMs`) would need no counting. But it is that of the leader, and may be
 * years ahead when another one leads.
 */
import type { ReadOnly } from "quorate"
import { COMMAND_BYTES_MAX } from "./commands.ts"
import { sizeOf } from "./query.ts"
import type { Change, State } from "./store.ts"

/** Sorts keys by the second in which they go. Numbers of one length sort like texts. */
const placeOf = (second: number, key: string): string => `${1e15 + second}${key}`
const PLACE_CHARS = 16

/** Writes an item. A temporary one has its whole time from now on. */
export const keep = (state: State, { key, value = "", revision, ttl }: Change): void => {
  leaveOut(state, key)
  if (ttl === undefined) return void state.items.set(key, { value, revision })
  // The store may count its next second at once, so that one is not a whole one.
  const endsAt = state.seconds + 1 + ttl
  state.items.set(key, { value, revision, ttl, endsAt })
  state.temporary.set(placeOf(endsAt, key), 0)
}

export const remove = (state: State, key: string): void => {
  leaveOut(state, key)
  state.items.delete(key)
}

const leaveOut = ({ items, temporary }: State, key: string): void => {
  const endsAt = items.get(key)?.endsAt
  if (endsAt !== undefined) temporary.delete(placeOf(endsAt, key))
}

export const renew = (state: State, key: string): void => {
  const item = state.items.get(key)
  if (item?.ttl !== undefined) keep(state, { key, ...item })
}

/**
 * The keys that go when the store has counted one more second. They are as many as a command may
 * write: an answer must have room for all changes of a revision. The others go a second later.
 */
export const overdue = ({ seconds, temporary }: ReadOnly<State>): ReadonlyArray<string> => {
  const keys: Array<string> = []
  let bytes = 0
  for (const [place] of temporary.entries()) {
    const key = place.slice(PLACE_CHARS)
    bytes += sizeOf(key)
    const isFull = keys.length > 0 && bytes > COMMAND_BYTES_MAX
    if (isFull || place >= placeOf(seconds + 2, "")) break
    keys.push(key)
  }
  return keys
}
