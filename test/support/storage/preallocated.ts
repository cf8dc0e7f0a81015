import { readFileSync, truncateSync } from "node:fs"
import { FILLER } from "../../../src/server/wal/format.ts"

/** Removes a WAL segment's preallocated space, so that the file ends with its last block. */
export const removePreallocated = (segment: string): void =>
  truncateSync(segment, readFileSync(segment).findLastIndex((byte) => byte !== FILLER) + 1)
