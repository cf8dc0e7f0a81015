/**
 * The outcomes of the most recent log entries, which deduplicate retries and serve the change feed.
 *
 * Records are added and evicted in order, so they are stored in immutable blocks. The index by call
 * ID is a local cache. Call IDs are random, so a replicated index would change in a different page
 * for every command, and each snapshot would have to encode and hash all of it again.
 *
 * Invariant: block boundaries and evictions depend only on the sequence of records. Replicas
 * therefore store identical bytes, whenever they restarted or installed a snapshot.
 */

import { Table } from "quorate"
import type { Failure } from "./errors.ts"
import { decodeState, encodeState } from "./internal/pure.ts"
import { measure } from "./state/stateSize.ts"

/** The final outcome of a call: its result or its failure, and the version that produced it. */
export interface RecordedOutcome {
  readonly version: number
  readonly result: unknown
  readonly failure?: Failure | undefined
}
export const encodeRecorded = ({ version, result, failure }: RecordedOutcome): Uint8Array =>
  encodeState(failure === undefined ? [version, result] : [version, undefined, failure])

export const decodeRecorded = (bytes: Uint8Array): RecordedOutcome => {
  const [version, result, failure] = decodeState(bytes) as [number, unknown, Failure?]
  return { version, result, failure }
}

export interface HistoryRecord {
  /** The outcome is stored encoded, so that each caller decodes a private copy. */
  readonly outcome: Uint8Array
  readonly name: string | undefined
  /** Marks the entry that migrated the state. */
  readonly isMigration: boolean
}
/** A record without its field names, which would take more space than most results. */
type Row = readonly [Uint8Array, string | undefined, boolean]

interface Block<Rows> {
  readonly calls: Array<string>
  readonly rows: Rows
  bytes: number
}

/** Records are numbered from 0. Unlike log indexes, their numbers have no gaps after a recovery. */
export interface History {
  /** The full blocks with their rows encoded, keyed by the number of their first record. */
  readonly blocks: Table<Block<Uint8Array>>
  /** The newest records. */
  tail: Block<Array<Row>>
  /** The number of the next record. */
  next: number
  /** How many records are retained. */
  size: number
  bytes: number
}

/** The part of the replicated state whose newest record belongs to the entry at `index`. */
interface HistoryOwner {
  readonly history: History
  readonly index: number
}

/** The number of records to retain: about a minute at 1,000 commands per second. */
export const HISTORY_RECORDS = 65_536
/** The maximum size of the history. The tail is kept regardless of its size. */
const HISTORY_BYTES_MAX = 33_554_432
/** A block is full at either limit. Blocks are small, because a lookup decodes a whole block. */
export const BLOCK_RECORDS = 32
const BLOCK_BYTES = 8_192

export const makeHistory = (): History => {
  return { blocks: new Table(), tail: makeTail(), next: 0, size: 0, bytes: 0 }
}
const makeTail = (): History["tail"] => ({ calls: [], rows: [], bytes: 0 })

/** Gives all keys the same width, so that string order matches numeric order. */
const KEY_OFFSET = 1e15
const toKey = (number: number): string => String(KEY_OFFSET + number)

interface Cache {
  /** The number of each retained record, by call ID. */
  readonly numbers: Map<string, number>
  /** The block that was filled or read most recently. */
  decoded: { readonly first: number; readonly rows: ReadonlyArray<Row> }
}
const caches = new WeakMap<History, Cache>()

const getCache = (history: History): Cache => caches.get(history) ?? buildCache(history)

const buildCache = (history: History): Cache => {
  const cache: Cache = { numbers: new Map(), decoded: { first: 0, rows: [] } }
  const blocks = Array.from(history.blocks.entries(), ([, block]) => block)
  let number = history.next - history.size
  for (const { calls } of [...blocks, history.tail])
    for (const call of calls) cache.numbers.set(call, number++)
  caches.set(history, cache)
  return cache
}

/** Returns the index of a call's entry, if the entry is in the history. */
export const findInHistory = (owner: HistoryOwner, call: string): number | undefined => {
  const number = getCache(owner.history).numbers.get(call)
  return number === undefined ? undefined : owner.index + 1 - owner.history.next + number
}

export const isInHistory = ({ history }: HistoryOwner, call: string): boolean =>
  getCache(history).numbers.has(call)

/** Returns the record of the entry at `index`, if the entry is in the history. */
export const getRecord = (owner: HistoryOwner, index: number): HistoryRecord | undefined => {
  const { history } = owner
  const age = owner.index - index
  if (age < 0 || age >= history.size) return undefined
  const row = history.tail.rows.at(-1 - age) ?? readRow(history, history.next - 1 - age)
  return { outcome: row[0], name: row[1], isMigration: row[2] }
}

const readRow = (history: History, number: number): Row => {
  const cache = getCache(history)
  const { first, rows } = cache.decoded
  if (number < first || number >= first + rows.length) {
    const [key, block] = history.blocks.entries({ to: toKey(number), reverse: true }).next().value!
    cache.decoded = { first: Number(key) - KEY_OFFSET, rows: decodeState(block.rows) as Array<Row> }
  }
  return cache.decoded.rows[number - cache.decoded.first]!
}

/** Appends the record of a call that is not in the history, and evicts the oldest blocks. */
export const appendRecord = (history: History, call: string, record: HistoryRecord): void => {
  const cache = getCache(history)
  const { calls, rows, bytes } = history.tail
  if (rows.length === BLOCK_RECORDS || bytes >= BLOCK_BYTES) {
    const first = history.next - rows.length
    // A small encoding shares its buffer with unrelated arrays, which the block must not retain.
    history.blocks.set(toKey(first), { calls, rows: encodeState(rows).slice(), bytes })
    history.tail = makeTail()
    cache.decoded = { first, rows }
  }
  const row: Row = [record.outcome, record.name, record.isMigration]
  // The call ID counts twice, because it is held as a string and in its page's cached encoding.
  const addedBytes = measure(row) + 2 * measure(call)
  history.tail.calls.push(call)
  history.tail.rows.push(row)
  history.tail.bytes += addedBytes
  history.bytes += addedBytes
  history.size++
  cache.numbers.set(call, history.next++)
  while (isOverfull(history)) {
    const key = toKey(history.next - history.size)
    const oldest = history.blocks.get(key)!
    history.blocks.delete(key)
    history.size -= oldest.calls.length
    history.bytes -= oldest.bytes
    for (const evicted of oldest.calls) cache.numbers.delete(evicted)
  }
}

const isOverfull = ({ blocks, size, bytes }: History): boolean =>
  size >= HISTORY_RECORDS + BLOCK_RECORDS || (bytes > HISTORY_BYTES_MAX && blocks.size > 0)
