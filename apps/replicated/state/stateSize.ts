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
import { bytesIn } from "../../../src/base/bytes.ts"
import { encodePieces, encodePlain } from "../../../src/state/stateCodec.ts"
import { exceedsStateLimit, stateFullText } from "../../../src/state/stateLimit.ts"
import { Table } from "../../../src/state/Table.ts"
import { Refused } from "../errors.ts"
import { type Box, plainOf } from "./draft.ts"
import { hasPart, partOf } from "./largeObject.ts"
import type { Change } from "./patches.ts"

/** The type tag and the length that precede a string, a byte array or a collection. */
const HEADER_BYTES = 6
/** The encoded header of an array with two items. */
const PAIR_HEADER_BYTES = 2
/** All numbers have the same size, so that a counter can be incremented in a full state. */
const NUMBER_BYTES = 9

/** Returns the size of a value in bytes. */
export const sizeOf = (value: unknown): number => {
  if (typeof value === "number") return NUMBER_BYTES
  if (typeof value === "bigint") return encodePlain(value).length
  if (typeof value === "string")
    return HEADER_BYTES + (value.isWellFormed() ? Buffer.byteLength(value) : 2 * value.length)
  if (typeof value !== "object" || value === null) return 1
  if (value instanceof Uint8Array) return HEADER_BYTES + value.length
  // The encoded pages of a table are cached. Its own header is as long as its encoded entry count.
  if (value instanceof Table)
    return HEADER_BYTES + bytesIn(encodePieces(value)) - encodePlain(value.size).length
  let bytes = HEADER_BYTES
  if (Array.isArray(value)) for (const item of value) bytes += sizeOf(item)
  else for (const [key, item] of Object.entries(value)) bytes += sizeOf(key) + sizeOf(item)
  return bytes
}

/** A state and its size in bytes. */
export interface Sized {
  readonly state: Box<unknown>
  readonly bytes: number
}

/**
 * Returns the size of the state that `changes` produce.
 *
 * @throws Refused with status 507 if the changes grow the state beyond `stateBytesMax`
 */
export const checkedSizeAfter = (
  before: Sized,
  after: Box<unknown>,
  changes: ReadonlyArray<Change>,
  stateBytesMax: number
): number => {
  let growth = 0
  for (const change of changes) growth += growthOf(before.state, after, change)
  if (exceedsStateLimit(before.bytes, growth, stateBytesMax))
    throw new Refused(stateFullText(before.bytes + growth, stateBytesMax), 507)
  return before.bytes + growth
}

const growthOf = (before: object, after: object, change: Change): number => {
  if ("at" in change) return entrySize(after, change.at) - entrySize(before, change.at)
  // A key that moves to the end of its object is deleted and written again. Only the write counts.
  if ("gone" in change)
    return entrySize(after, change.gone) > 0 ? 0 : -entrySize(before, change.gone)
  const list = valueAt(before, change.list) as ReadonlyArray<unknown>
  return sizeOf(change.added) - sizeOf(list.slice(change.from, change.from + change.count))
}

type Path = ReadonlyArray<string | number>

const valueAt = (root: object, path: Path): object =>
  path.reduce((parent: object, key) => partOf(parent, key) as object, root)

/** Returns the bytes that an entry contributes to its collection, or 0 if there is no entry. */
const entrySize = (root: object, path: Path): number => {
  const parent = valueAt(root, path.slice(0, -1))
  const key = path.at(-1)!
  if (parent instanceof Table) {
    if (!parent.has(String(key))) return 0
    return encodePlain([key, parent.get(String(key))]).length - PAIR_HEADER_BYTES
  }
  if (!hasPart(parent, key)) return 0
  return (Array.isArray(parent) ? 0 : sizeOf(key)) + sizeOf(plainOf(partOf(parent, key)))
}
