/** The key-value store's replicated state, which store.ts, query.ts and ttl.ts operate on. */
import { Table } from "quorate"
import type { AccessRules } from "./roles.ts"

/** The store's state. Keys and values are encoded with `toLatin1`. */
export interface State {
  /** Incremented by every command that changes an item. A recovery raises it further. */
  revision: number
  /**
   * Identifies this store, so that clients cannot confuse its revisions with another store's. It is
   * empty at revision 0, is derived from the call ID of the first write, and changes with each
   * disaster recovery.
   */
  clusterId: string
  readonly items: Table<Item>
  /** The size of `items`: at most the `stateBytesMax` of the group file. */
  bytes: number
  /**
   * Every change since the oldest retained revision, in blocks keyed by `getBlockKey`. Revisions
   * are not always consecutive, because a recovery skips revision numbers.
   */
  readonly changes: Table<ReadonlyArray<Change>>
  /** The latest changes, which are too few and too small to be worth an entry in `changes`. */
  openBlock: ReadonlyArray<Change>
  /** The size of `changes` and `openBlock`. */
  changesBytes: number
  /** The logical clock by which keys expire; see ttl.ts. */
  seconds: number
  /** The keys that have a TTL, in order of expiry. */
  readonly expiryIndex: Table<0>
  /** The access control rules. Without them, every client may access every key. */
  rules?: AccessRules
}

interface Item {
  readonly value: string
  /** The revision that wrote the value. */
  readonly revision: number
  /** The TTL in seconds. The key is deleted when the logical clock reaches `expiresAt`. */
  readonly ttl?: number
  readonly expiresAt?: number
}

export interface Change {
  readonly key: string
  /** The new value, or `undefined` if the key was deleted. */
  readonly value: string | undefined
  readonly revision: number
  /** The TTL in seconds, if the key has one. */
  readonly ttl?: number
}

export const initialState = (): State => ({
  revision: 0,
  clusterId: "",
  items: new Table(),
  bytes: 0,
  changes: new Table(),
  openBlock: [],
  changesBytes: 0,
  seconds: 0,
  expiryIndex: new Table()
})
