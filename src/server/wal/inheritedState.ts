/**
 * The file that holds an epoch's initial state, in the directory of that epoch's log.
 *
 * The log's first record refers to this file instead of repeating it, because the group is paused
 * until the state is on disk. Members that open the epoch late also download the state from it.
 *
 * The file consists of the length of the snapshot's manifest, that manifest, and the snapshot. The
 * digest in the log covers all of it (see src/state/blob.ts).
 *
 * Invariant: the file is durable before the record that refers to it, and is deleted only after a
 * checkpoint has replaced that record.
 */
import { bytesEqual, toBigEndian } from "../../base/bytes.ts"
import { sha256 } from "../../base/sha256.ts"
import { type Blob, getChunkDigest, parseChunkEnds } from "../../state/blob.ts"
import type { MethodId } from "../../wire/messages/message.ts"
import type { InheritedEntry } from "../engine/types/walRecord.ts"

/** Reads a range of a file, padded with zeros if the file ends first. */
export type ReadFile = (name: string, from: number, length: number) => Uint8Array
type Identity = Pick<InheritedEntry, "protocol" | "digest" | "length">

/** The snapshot of one state machine, from which an epoch starts. */
export interface InitialState {
  readonly info: Omit<InheritedEntry, "kind" | "lane">
  readonly blob: Blob
}

const PREFIX_BYTES = 4
/** Exceeds the size of a manifest's header and first entry. */
const MANIFEST_SLACK_BYTES = 1_024

export const formatStateFile = (protocol: MethodId): string => `state-${protocol}`
export const isStateFile = (name: string): boolean => /^state-\d+$/.test(name)

export const encodeStateFile = (manifest: Uint8Array, pieces: ReadonlyArray<Uint8Array>) => [
  toBigEndian(manifest.length, PREFIX_BYTES),
  manifest,
  ...pieces
]

/** Returns the state as a blob that is read on demand, and is not verified. */
export const openStateFile = (readFile: ReadFile, { protocol, digest, length }: Identity): Blob => {
  const read = (from: number, size: number) => readFile(formatStateFile(protocol), from, size)
  const getManifestBytes = () =>
    Math.min(new DataView(read(0, PREFIX_BYTES).buffer).getUint32(0), length + MANIFEST_SLACK_BYTES)
  const slice = (offset: number, size: number) =>
    read(PREFIX_BYTES + getManifestBytes() + offset, Math.min(size, length - offset))
  return {
    digest,
    length,
    slice,
    get manifest() {
      return read(PREFIX_BYTES, getManifestBytes())
    },
    get bytes() {
      return slice(0, length)
    }
  }
}

/**
 * Yields the state in chunks, each of which has been verified.
 * @throws Error like `Disk.read`, or if the file is corrupt
 */
export function* readStateFile(read: ReadFile, identity: Identity): Generator<Uint8Array, void> {
  const { manifest, digest, length } = openStateFile(read, identity)
  const ends = parseChunkEnds(manifest, length, length)
  if (ends === undefined || !bytesEqual(sha256(manifest), digest)) throw makeCorruptionError()
  for (const [at, end] of ends.entries()) {
    const start = ends[at - 1] ?? 0
    const name = formatStateFile(identity.protocol)
    const chunk = read(name, PREFIX_BYTES + manifest.length + start, end - start)
    if (!bytesEqual(sha256(chunk), getChunkDigest(manifest, at))) throw makeCorruptionError()
    yield chunk
  }
}

const makeCorruptionError = (): Error =>
  Object.assign(new Error("checksum mismatch"), { dataLoss: true })
