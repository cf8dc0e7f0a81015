/**
 * Streams a snapshot to a client, which verifies the snapshot without holding it in memory.
 *
 * The stream contains the snapshot's manifest in one or more parts, then an empty part, and then
 * one part for each chunk that the manifest lists. The snapshot's digest covers the manifest, which
 * covers the chunks (see src/state/blob.ts).
 */
import { bytesEqual, concatAll, NO_BYTES } from "../base/bytes.ts"
import { LIMITS } from "../base/limits.ts"
import { sha256 } from "../base/sha256.ts"
import { type Blob, getChunkDigest, getManifestBytesMax, parseChunkEnds } from "./blob.ts"

const MANIFEST_PART_BYTES = 131_072

/**
 * Splits a snapshot into the parts that a node streams to a client for a backup. The client passes
 * them to `saveBackup` from `quorate/platform-node`, which verifies each part as it arrives.
 *
 * @param blob a snapshot, such as the result of `offeredSnapshot()` in a handler
 */
export function* toDownloadParts(blob: Blob): Generator<Uint8Array, void> {
  const { manifest, length } = blob
  for (let at = 0; at < manifest.length; at += MANIFEST_PART_BYTES)
    yield manifest.subarray(at, at + MANIFEST_PART_BYTES)
  yield NO_BYTES
  let start = 0
  for (const end of parseChunkEnds(manifest, length, length)!) {
    yield blob.slice(start, end - start)
    start = end
  }
}

/**
 * Combines the streams of several untrusted replicas into one verified copy. Each chunk is taken
 * from the first replica that delivers it, so a faulty replica cannot alter or delay the copy.
 */
export class SnapshotAssembler {
  private writtenBytes = 0
  private writtenChunks = 0
  private readonly snapshot: Pick<Blob, "digest" | "length">
  private readonly write: (chunk: Uint8Array) => void

  constructor(snapshot: Pick<Blob, "digest" | "length">, write: (chunk: Uint8Array) => void) {
    this.snapshot = snapshot
    this.write = write
  }

  get isComplete(): boolean {
    return this.writtenChunks > 0 && this.writtenBytes === this.snapshot.length
  }

  /**
   * Returns a function that accepts the parts of one replica's stream. The function returns false
   * if the stream should end, because the copy is complete or the part is invalid.
   */
  addSource(): (part: Uint8Array) => boolean {
    const { digest, length } = this.snapshot
    const partsMax = Math.ceil(
      getManifestBytesMax(length, LIMITS.fetchChunkBytes) / MANIFEST_PART_BYTES
    )
    const parts: Array<Uint8Array> = []
    let manifest: Uint8Array | undefined
    let chunks = 0
    return (part) => {
      if (manifest !== undefined) return this.acceptChunk(manifest, chunks++, part)
      if (part.length > 0) return part.length <= MANIFEST_PART_BYTES && parts.push(part) <= partsMax
      const received = concatAll(parts.splice(0))
      if (bytesEqual(sha256(received), digest)) manifest = received
      return manifest !== undefined
    }
  }

  private acceptChunk(manifest: Uint8Array, index: number, chunk: Uint8Array): boolean {
    if (index >= this.writtenChunks) {
      if (!bytesEqual(sha256(chunk), getChunkDigest(manifest, this.writtenChunks))) return false
      this.write(chunk)
      this.writtenChunks++
      this.writtenBytes += chunk.length
    }
    return !this.isComplete
  }
}
