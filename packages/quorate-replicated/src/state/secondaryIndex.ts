/**
 * Secondary indexes over tables.
 *
 * An index is a local cache rather than part of the replicated state, so it needs no migration and
 * adds nothing to the log. It is itself a table that maps encoded sort keys to primary keys. A
 * replica builds it on first use, and updates it by diffing successive versions of the table.
 */

import { Table } from "quorate"
import { excludeFromLimit } from "../cpuLimit.ts"
import { type Cursor, packPages } from "../internal/pure.ts"
import { isSameEntry } from "./draft.ts"

/**
 * The sort key of a secondary index. Numbers sort before strings, and a date sorts as its time in
 * milliseconds. An array is a compound key that is compared element by element.
 * @inline
 */
export type IndexKey = number | string | Date | ReadonlyArray<number | string | Date>

/**
 * The range, direction and size of an index scan. Without bounds, it covers the whole index.
 * @inline
 */
interface IndexRange<Value> {
  /** The inclusive lower bound. A partial compound key matches as a prefix. */
  readonly from?: IndexKey | undefined
  /** The inclusive upper bound. A partial compound key matches as a prefix. */
  readonly to?: IndexKey | undefined
  /**
   * Selects the entries whose sort key equals this key, or whose compound key starts with its
   * elements. `from` and `to` narrow the range further.
   */
  readonly only?: IndexKey | undefined
  /**
   * A cursor, such as the last entry of the previous page: iteration resumes after it. A cursor
   * only narrows the range, so it is safe to accept one from a client. Pass the value as it was
   * returned, because the entry may have moved since then.
   * @throws RangeError if the value has no sort key
   */
  readonly after?: readonly [key: string, value: Value] | undefined
  /**
   * Scans in descending order.
   * @defaultValue false
   */
  readonly reverse?: boolean | undefined
  /**
   * The maximum number of entries to yield.
   * @defaultValue no limit
   */
  readonly limit?: number | undefined
}

/**
 * A secondary index, which {@link indexBy} creates. Call it with a table to iterate over the
 * `[key, value]` entries of a range in index order. You can modify the table during iteration.
 */
export type Index<Value> = (
  table: Pick<Table<Value>, "size" | "get" | "has" | "entries">,
  range?: IndexRange<Value>
) => Generator<readonly [key: string, value: Value], void>

interface IndexCache<Value> {
  /** The version of the table that was indexed. */
  readonly table: Table<Value>
  /** The table's primary keys, by index key. */
  readonly keys: Table<string>
}

/**
 * Defines a secondary index on a `Table`, for range scans in an order other than key order. You can
 * use the index in commands, in `scheduled` functions and on a replica's state.
 *
 * The index is not part of the replicated state, so adding one needs no migration. Each replica
 * builds it in memory on first use, and then updates it incrementally.
 *
 * @param sortKey a pure function that returns an entry's sort key, or `undefined` to exclude the
 * entry from the index. It must not depend on the time zone, as `getHours` does.
 * @example
 * ```ts
 * import type { Table } from "quorate"
 * import { indexBy } from "quorate-replicated"
 *
 * type Job = { status: "ready" | "done"; dueMs: number }
 * declare const jobs: Table<Job>
 *
 * const byTime = indexBy((job: Job) => [job.status, job.dueMs])
 * const [next] = byTime(jobs, { from: ["ready"], to: ["ready", Date.now()] })
 * ```
 */
export const indexBy = <Value>(
  sortKey: (value: Value, key: string) => IndexKey | undefined
): Index<Value> => {
  const none: IndexCache<Value> = { table: new Table(), keys: new Table() }
  /**
   * Commands see uncommitted versions of the table, while readers see an older, committed version.
   * A single cache would keep switching between the two versions, so each has its own.
   */
  const caches = { read: none, commands: none }
  /** Appends the primary key to the sort key, because several entries may share a sort key. */
  const toIndexKey = (key: string, value: Value): string | undefined => {
    const entrySortKey = sortKey(value, key)
    return entrySortKey === undefined ? undefined : encodeKey(entrySortKey) + SEPARATOR + key
  }
  const findIndexKey = (table: Table<Value>, entry: Cursor<Value> | undefined) =>
    entry && toIndexKey(entry.key, table.get(entry.key)!)

  const keysOf = (table: Table<Value>, cacheName: keyof typeof caches = "read"): Table<string> => {
    // A command's draft of the table can still change, so only the draft's base is cached.
    const base = table.getBase()
    if (base !== undefined) {
      // A new leader must first build the index, and that work must not count against the command.
      const baseKeys = excludeFromLimit(() => keysOf(base, "commands"))
      return keysAfter(baseKeys, base, table)
    }
    const keys = keysAfter(caches[cacheName].keys, caches[cacheName].table, table)
    packPages([keys])
    if (table.isFrozen) caches[cacheName] = { table, keys }
    return keys
  }
  /** Derives the index of `after` from `keys`, which is the index of `before`. */
  const keysAfter = (
    keys: Table<string>,
    before: Table<Value>,
    after: Table<Value>
  ): Table<string> => {
    if (after.isCopyOf(before)) return keys
    if (before.size === 0) return sortAll(after)
    const next = keys.copy()
    for (const [newEntry, oldEntry] of after.diff(before)) {
      if (newEntry && oldEntry && isSameEntry(newEntry, oldEntry)) continue
      const oldIndexKey = findIndexKey(before, oldEntry)
      const newIndexKey = findIndexKey(after, newEntry)
      if (oldIndexKey === newIndexKey) continue
      if (oldIndexKey !== undefined) next.delete(oldIndexKey)
      if (newIndexKey !== undefined) next.set(newIndexKey, newEntry!.key)
    }
    return next
  }
  /** Builds the index in bulk, which is faster than inserting each entry. */
  const sortAll = (table: Table<Value>): Table<string> => {
    const entries: Array<{ key: string; value: string }> = []
    for (const [key, value] of table.entries()) {
      const indexKey = toIndexKey(key, value)
      if (indexKey !== undefined) entries.push({ key: indexKey, value: key })
    }
    entries.sort((a, b) => (a.key < b.key ? -1 : 1))
    const keys = new Table<string>()
    for (let at = 0; at < entries.length; at += PAGE_ENTRIES)
      keys.appendPage(entries.slice(at, at + PAGE_ENTRIES))
    return keys
  }
  return function* (source, { only, from, to, after, reverse, limit } = {}) {
    const table = source as Table<Value>
    const keys = keysOf(table)
    const cursorKey = after && toIndexKey(...after)
    if (after !== undefined && cursorKey === undefined)
      throw new RangeError(`invalid cursor: entry ${JSON.stringify(after[0])} has no sort key`)
    // The range is the intersection of all bounds, so that none of them can widen another.
    const lower = [only, from].filter((key) => key !== undefined).map(encodeKey)
    const upper = [only, to]
      .filter((key) => key !== undefined)
      .map((key) => encodeKey(key) + PREFIX_END)
    if (cursorKey !== undefined) (reverse === true ? upper : lower).push(cursorKey)
    const range = { from: lower.sort().at(-1), to: upper.sort()[0], reverse }
    let remaining = limit ?? Number.POSITIVE_INFINITY
    for (const [indexKey, key] of keys.entries(range)) {
      // The caller may have deleted the entry during the iteration.
      if (indexKey === cursorKey || !table.has(key)) continue
      if (remaining-- <= 0) return
      yield [key, table.get(key)!]
    }
  }
}

/** The number of entries per page in a bulk-built index. */
const PAGE_ENTRIES = 64

// Table keys are strings, so numbers and compound keys need an order-preserving string encoding.
/** Terminates each part, and sorts below all its characters, so that "ann" precedes "anna". */
const SEPARATOR = "\u0001"
/** Appended to an encoded prefix, it sorts after every key that starts with the same parts. */
const PREFIX_END = "\u0002"

type KeyPart = number | string | Date

const encodeKey = (key: IndexKey): string =>
  Array.isArray(key) ? key.map(encodePart).join(SEPARATOR) : encodePart(key as KeyPart)

const encodePart = (part: KeyPart): string =>
  typeof part === "string"
    ? `t${/\p{Cc}/u.test(part) ? part.replace(/\p{Cc}/gu, escapeControl) : part}`
    : `n${encodeNumber(Number(part))}`

/** Escapes the characters up to {@link PREFIX_END}, so that a string cannot contain a separator. */
const escapeControl = (control: string): string =>
  control > PREFIX_END ? control : PREFIX_END + String.fromCharCode(control.charCodeAt(0) + 3)

const float = new DataView(new ArrayBuffer(8))
const codes = [0, 0, 0, 0, 0, 0, 0, 0]
/** Returns one character per byte. Separators need no escaping, because the length is fixed. */
const encodeNumber = (value: number): string => {
  // Adding 0 normalizes -0 to 0. NaN, the time of an invalid date, has no portable bit pattern.
  float.setFloat64(0, Number.isNaN(value) ? Number.POSITIVE_INFINITY : value + 0)
  // Invert negative numbers and set the sign bit of all other numbers, so that the bits sort in
  // numeric order.
  const mask = float.getInt8(0) < 0 ? 0xff : 0
  for (let i = 0; i < 8; i++) codes[i] = float.getUint8(i) ^ (i === 0 ? mask | 0x80 : mask)
  return String.fromCharCode(...codes)
}
