/**
 * Salvages the intact prefix of a corrupt WAL, for `quorate recover`.
 *
 * Salvaging hides everything from the first corrupt byte on, and lets the ordinary reader open
 * what remains. The reader's own checks therefore decide whether the prefix is usable.
 *
 * Invariants:
 * - The salvaged log is one that a crash at an earlier time could have left. In particular, it
 *   never contains part of a checkpoint, or a record that follows a gap.
 * - No file is modified.
 *
 * A salvaged log lacks votes that the node has sent. The node could contradict those votes, so it
 * must never rejoin its old membership, and may use the log only to start a new one.
 */

import type { Disk } from "../../base/ports.ts"
import { runToEnd } from "../../base/runToEnd.ts"
import {
  computeBlockSeed,
  decodeBlockHeader,
  findBlockHeader,
  forEachRecord,
  formatSegmentName,
  isBlockIntact,
  parseSegmentName
} from "./format.ts"
import { findStore, readStore, type StorageProblem, type WalPosition } from "./scan.ts"

export interface SalvageResult {
  /** The corruption at which the salvaged log ends. */
  readonly corruption: StorageProblem
  /** A view of the disk with the intact prefix. It is absent if the log has no usable prefix. */
  readonly prefix: Disk | undefined
  /** Passes the intact records after the corruption to `each`, to describe what is missing. */
  readonly readDiscarded: (each: (record: Uint8Array) => void) => void
}

/** Salvages the log of `owner`. Returns `undefined` unless the log is corrupt. */
export const salvageWal = (disk: Disk, owner: string): SalvageResult | undefined => {
  let result = verify(disk, owner)
  if (result instanceof Uint8Array || result?.corruptAt === undefined) return undefined
  // Segment headers are verified first, so a prefix may reveal corruption at an earlier position.
  for (let corruption = result; ; corruption = result) {
    const end = corruption.corruptAt!
    const prefix = makePrefixView(disk, end)
    result = verify(prefix, owner)
    if (result instanceof Uint8Array) {
      const seed = computeBlockSeed(result)
      return { corruption, prefix, readDiscarded: (each) => readFrom(disk, end, seed, each) }
    }
    if (result?.corruptAt === undefined || !isWithin(prefix, result.corruptAt, end))
      return { corruption, prefix: undefined, readDiscarded: () => {} }
  }
}

/**
 * Returns true if the corruption at `at` lies inside the prefix, so that a shorter prefix may be
 * valid. Otherwise, the reader has missed data beyond `end`, and no shorter prefix can help.
 */
const isWithin = (prefix: Disk, at: WalPosition, end: WalPosition): boolean =>
  prefix.list().includes(formatSegmentName(at.segment)) &&
  (at.segment < end.segment || at.offset < end.offset)

/** Returns the store id of a valid log, the problem with an invalid one, or nothing for no log. */
const verify = (disk: Disk, owner: string): Uint8Array | StorageProblem | undefined => {
  const store = findStore(disk, owner)
  if (typeof store === "string") return undefined
  if ("reason" in store) return store
  const scan = runToEnd(readStore(disk, store, () => {}))
  return "reason" in scan ? scan : store.storeId
}

/** Returns a view of `disk` in which the log ends at `end`. */
const makePrefixView = (disk: Disk, end: WalPosition): Disk => {
  const last = formatSegmentName(end.segment)
  const isHidden = (name: string): boolean =>
    name === last ? end.offset === 0 : (parseSegmentName(name) ?? 0) > end.segment
  const readInto: Disk["readInto"] = (name, from, into) => {
    const length = name === last ? Math.max(0, end.offset - from) : into.length
    return disk.readInto(name, from, into.subarray(0, length))
  }
  const read: Disk["read"] = (name) => {
    if (name !== last) return disk.read(name)
    const bytes = new Uint8Array(end.offset)
    return bytes.subarray(0, readInto(name, 0, bytes))
  }
  const list = () => disk.list().filter((name) => !isHidden(name))
  return Object.assign(Object.create(disk), { list, read, readInto })
}

const readFrom = (
  disk: Disk,
  from: WalPosition,
  seed: number,
  each: (record: Uint8Array) => void
): void => {
  for (const name of disk.list()) {
    const segment = parseSegmentName(name) ?? 0
    if (segment < from.segment) continue
    let bytes: Uint8Array
    try {
      bytes = disk.read(name)
    } catch {
      // The caller reports a lower bound, which remains true without an unreadable segment.
      continue
    }
    let at = findBlockHeader(bytes, segment === from.segment ? from.offset : 0, seed)
    for (; at >= 0; at = findBlockHeader(bytes, at + 1, seed)) {
      const header = decodeBlockHeader(bytes, at, seed)!
      if (isBlockIntact(bytes, at, header, seed)) forEachRecord(bytes, at, header.end, each)
    }
  }
}
