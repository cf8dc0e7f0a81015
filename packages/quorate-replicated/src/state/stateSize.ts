/**
 * Measures a service's state, so that the group can enforce `stateBytesMax`. A state that outgrows
 * the limit can no longer be transferred to a new replica.
 *
 * Invariants:
 * - The size of a value is at least the length of its encoding in a snapshot.
 * - The size depends on the value alone, so every replica computes the same number.
 * - Sizes are additive. The size after a command therefore follows from the command's changes, at a
 *   cost that is proportional to the data that the command wrote or deleted.
 */

import { Table } from "quorate"
import type { Patch, Path } from "../entry.ts"
import { RejectedError } from "../errors.ts"
import {
  encodeEntry,
  encodePieces,
  encodeState,
  exceedsStateLimit,
  formatStateFull
} from "../internal/pure.ts"
import { type Box, materialize } from "./draft.ts"
import { getProperty, hasProperty } from "./largeObject.ts"

/** The type tag and the length that precede a string, a byte array or a collection. */
const HEADER_BYTES = 6
/** Numbers and dates have a fixed size, so that a counter can be incremented in a full state. */
const NUMBER_BYTES = 9

/** Returns the size of a value in bytes. */
export const measure = (value: unknown): number => {
  if (typeof value === "number" || value instanceof Date) return NUMBER_BYTES
  if (typeof value === "bigint") return encodeState(value).length
  if (typeof value === "string")
    return HEADER_BYTES + (value.isWellFormed() ? Buffer.byteLength(value) : 2 * value.length)
  if (typeof value !== "object" || value === null) return 1
  if (value instanceof Uint8Array) return HEADER_BYTES + value.length
  // Measure a table by its encoding, which is cheap as its pages are cached. The encoded header
  // varies in length with the entry count, so count a fixed header instead to keep sizes additive.
  if (value instanceof Table) {
    const encodedBytes = encodePieces(value).reduce((sum, { length }) => sum + length, 0)
    return HEADER_BYTES + encodedBytes - encodeState(value.size).length
  }
  let bytes = HEADER_BYTES
  if (Array.isArray(value)) for (const item of value) bytes += measure(item)
  else for (const [key, item] of Object.entries(value)) bytes += measure(key) + measure(item)
  return bytes
}

/** A state and its size in bytes. */
export interface SizedState {
  readonly state: Box<unknown>
  readonly bytes: number
}

/**
 * Returns the size of the state that `changes` produce.
 *
 * @throws RejectedError with status 507 if the changes grow the state beyond `stateBytesMax`
 */
export const checkNewSize = (
  before: SizedState,
  after: Box<unknown>,
  changes: ReadonlyArray<Patch>,
  stateBytesMax: number
): number => {
  let growth = 0
  for (const change of changes) growth += computeGrowth(before.state, after, change)
  if (exceedsStateLimit(before.bytes, growth, stateBytesMax))
    throw new RejectedError(formatStateFull(before.bytes + growth, stateBytesMax), 507)
  return before.bytes + growth
}

const computeGrowth = (before: object, after: object, change: Patch): number => {
  if ("set" in change) return measureEntry(after, change.set) - measureEntry(before, change.set)
  // A key that moves to the end of its object is deleted and written again. Only the write counts.
  if ("delete" in change)
    return measureEntry(after, change.delete) > 0 ? 0 : -measureEntry(before, change.delete)
  const list = resolvePath(before, change.splice) as ReadonlyArray<unknown>
  return measure(change.added) - measure(list.slice(change.from, change.from + change.count))
}

const resolvePath = (root: object, path: Path): object =>
  path.reduce((parent: object, key) => getProperty(parent, key) as object, root)

/** Returns the bytes that an entry contributes to its collection, or 0 if there is no entry. */
const measureEntry = (root: object, path: Path): number => {
  const parent = resolvePath(root, path.slice(0, -1))
  const key = path.at(-1)!
  if (parent instanceof Table) {
    const entry = parent.find(String(key))
    return entry === undefined ? 0 : (entry.bytes ?? encodeEntry(entry.key, entry.value)).length
  }
  if (!hasProperty(parent, key)) return 0
  return (Array.isArray(parent) ? 0 : measure(key)) + measure(materialize(getProperty(parent, key)))
}
