/**
 * Positions in the change feed.
 *
 * An index alone does not identify a command, because a group that is bootstrapped again or
 * restored from a backup reuses indexes. A position therefore pairs the index with an ID of the
 * history that it belongs to, as in `21@9f86d081884c`.
 *
 * Invariant: two positions are equal only if the same commands led up to them.
 */

import { sha256 } from "quorate"
import { encodeState, toHex } from "./internal/pure.ts"

/** Identifies a group's history since its bootstrap or its latest recovery. */
export interface Lineage {
  /** The index of the state that the group started from. */
  readonly startIndex: number
  /** Identifies that state. It is empty after a bootstrap. */
  readonly startId: string
  /**
   * Identifies the entries after that state, and is empty until the first entry is applied.
   * `startId` cannot serve this purpose, because it repeats when a backup is restored twice.
   */
  readonly id: string
}

export const BOOTSTRAPPED: Lineage = { startIndex: 0, startId: "", id: "" }

/** The position before the first command of any group. */
export const FIRST_POSITION = "0@"

/** Returns the position after which a feed starts, or `undefined` for the current position. */
export const parseStart = (options: {
  readonly after?: string | 0 | undefined
}): string | undefined => {
  // Ignoring a position that is passed directly would silently skip events.
  if (typeof options !== "object")
    throw new TypeError("invalid argument of changes(): expected { after, signal }")
  const { after } = options
  return after === undefined ? undefined : after === 0 ? FIRST_POSITION : String(after)
}

const ID_BYTES = 6

/** Returns the lineage after an entry has been applied. Only the first entry changes it. */
export const advanceLineage = (lineage: Lineage, entry: { readonly id: string }): Lineage => {
  if (lineage.id !== "") return lineage
  const digest = sha256(encodeState(entry.id))
  return { ...lineage, id: toHex(digest.subarray(0, ID_BYTES)) }
}

export const formatPosition = ({ startIndex, startId, id }: Lineage, index: number): string =>
  `${index}@${index > startIndex ? id : startId}`

/** Returns the index that a position refers to, or `undefined` if it is not of this lineage. */
export const parsePosition = (lineage: Lineage, position: string): number | undefined => {
  const index = Number.parseInt(position, 10)
  return index >= 0 && formatPosition(lineage, index) === position ? index : undefined
}
