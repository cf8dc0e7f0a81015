/**
 * Content-addressed blobs, which let a node download a snapshot from untrusted peers and verify
 * each chunk as it arrives.
 *
 * A blob's *manifest* lists the length and SHA-256 of each chunk, and the blob's digest is the
 * SHA-256 of the manifest. See "Fetches" in docs/reference/wire-protocol.md for the layout.
 *
 * Chunking is content-defined: a rolling hash of the bytes determines where each chunk ends. Equal
 * blobs therefore have equal manifests, and an edit moves only the nearby boundaries, so successive
 * snapshots share most of their chunks.
 *
 * @source Muthitacharoen, Chen and Mazières, A low-bandwidth network file system, SOSP 2001
 */
import { bytesEqual, encodeAscii } from "../base/bytes.ts"
import { runToEnd } from "../base/runToEnd.ts"
import { sha256 } from "../base/sha256.ts"

/** Computes a SHA-256 digest. Tests replace {@link sha256} to count the bytes that are hashed. */
export type Sha256 = (bytes: Uint8Array) => Uint8Array

export const DIGEST_BYTES = 32
/** The manifest's domain separation tag. No other input that Quorate hashes has this prefix. */
const TAG = encodeAscii("quorate.blob.v1\0")
const LENGTH_AT = TAG.length
const MANIFEST_HEADER_BYTES = LENGTH_AT + 8
/** The size of a manifest entry, which holds a chunk's length and digest. */
const ENTRY_BYTES = 4 + DIGEST_BYTES

export interface Blob {
  /** The entire contents. Reading this property may copy them. */
  readonly bytes: Uint8Array
  /** The number of bytes. */
  readonly length: number
  /** Returns a range of the contents, truncated at the end of the blob. */
  readonly slice: (offset: number, length: number) => Uint8Array
  readonly manifest: Uint8Array
  readonly digest: Uint8Array
}

/** Returns the minimum length of a chunk. Only the last chunk may be shorter. */
const getChunkBytesMin = (chunkBytes: number): number => Math.max(1, chunkBytes >>> 2)

/** Returns the size of the largest possible manifest for a blob of `length` bytes. */
export const getManifestBytesMax = (length: number, chunkBytes: number): number =>
  MANIFEST_HEADER_BYTES + ENTRY_BYTES * Math.ceil(length / getChunkBytesMin(chunkBytes))

export const makeBlob = (bytes: Uint8Array, chunkBytes: number, hash: Sha256 = sha256): Blob => {
  const manifest = new ManifestBuilder(chunkBytes, hash).build([bytes])
  return toBlob(bytes, { manifest, digest: hash(manifest) })
}

/** Like {@link makeBlob}, for bytes whose manifest is known. */
export const toBlob = (
  bytes: Uint8Array,
  { manifest, digest }: Pick<Blob, "manifest" | "digest">
): Blob => {
  const slice = (offset: number, length: number) => bytes.subarray(offset, offset + length)
  return { bytes, length: bytes.length, slice, manifest, digest }
}

/** A chunk spans from offset `from` in its first piece to offset `to` in its last piece. */
interface Chunk {
  readonly pieces: ReadonlyArray<Uint8Array>
  readonly from: number
  readonly to: number
  readonly length: number
  readonly entry: Uint8Array
}

/**
 * Builds the manifests of successive versions of a blob. The caller supplies each version as a list
 * of *pieces*: byte arrays whose concatenation is the blob, and whose boundaries are unrelated to
 * chunks. If a chunk's pieces are the same array objects as in the previous version, the builder
 * reuses the chunk instead of hashing it again.
 */
export class ManifestBuilder {
  readonly hash: Sha256
  private readonly chunkBytes: number
  private readonly buffer: Uint8Array
  /** The chunks of the previous blob, keyed by the piece in which they start. */
  private chunksByPiece = new Map<Uint8Array, Array<Chunk>>()
  /** See {@link withKnown}. The chunks are keyed by their offsets. */
  private known = new Map<number, { readonly bytes: Uint8Array; readonly entry: Uint8Array }>()

  /** @param chunkBytes the maximum length of a chunk */
  constructor(chunkBytes: number, hash: Sha256 = sha256) {
    this.hash = hash
    this.chunkBytes = chunkBytes
    this.buffer = new Uint8Array(chunkBytes)
  }

  /** Returns true if a chunk of the previous blob started in this piece, and so may be reused. */
  hasPiece(piece: Uint8Array): boolean {
    return this.chunksByPiece.has(piece)
  }

  /** Runs a function whose builds take a verified blob's hashes wherever the bytes are equal. */
  withKnown({ bytes, manifest }: Pick<Blob, "bytes" | "manifest">, run: () => void): void {
    const ends = parseChunkEnds(manifest, bytes.length, this.chunkBytes) ?? []
    // The last chunk need not end at a boundary.
    for (const [chunk, end] of ends.slice(0, -1).entries()) {
      const [start, at] = [ends[chunk - 1] ?? 0, MANIFEST_HEADER_BYTES + ENTRY_BYTES * chunk]
      const entry = manifest.slice(at, at + ENTRY_BYTES)
      this.known.set(start, { bytes: bytes.subarray(start, end), entry })
    }
    run()
    this.known.clear()
  }

  build(pieces: ReadonlyArray<Uint8Array>): Uint8Array {
    return runToEnd(this.buildSteps(pieces))
  }

  /**
   * Builds a manifest incrementally. After each chunk, it yields the number of bytes hashed.
   *
   * @param pieces the blob's contents. They must never be modified, as they are cached by identity.
   */
  *buildSteps(pieces: ReadonlyArray<Uint8Array>): Generator<number, Uint8Array> {
    const nextChunksByPiece: typeof this.chunksByPiece = new Map()
    const chunks: Array<Chunk> = []
    let [at, from, length] = [0, 0, 0]
    while (at < pieces.length) {
      const piece = pieces[at]!
      if (from === piece.length) {
        at++
        from = 0
        continue
      }
      const reused = this.chunksByPiece
        .get(piece)
        ?.find((c) => c.from === from && chunkStartsAt(c, pieces, at))
      const chunk = reused ?? this.cutChunk(pieces, at, from, length)
      chunks.push(chunk)
      const pieceChunks = nextChunksByPiece.get(piece)
      if (pieceChunks === undefined) nextChunksByPiece.set(piece, [chunk])
      else pieceChunks.push(chunk)
      at += chunk.pieces.length - 1
      from = chunk.to
      length += chunk.length
      yield reused === undefined ? chunk.length : 0
    }
    // The last chunk may have ended because the blob ended rather than at a boundary. If the next
    // version is longer, that chunk must extend further, so it cannot be reused.
    const last = chunks.at(-1)
    if (last !== undefined) nextChunksByPiece.get(last.pieces[0]!)!.pop()
    this.chunksByPiece = nextChunksByPiece
    return encodeManifest(length, chunks)
  }

  /** Creates and hashes the chunk that starts at offset `from` in `pieces[first]`. */
  private cutChunk(
    pieces: ReadonlyArray<Uint8Array>,
    first: number,
    from: number,
    blobOffset: number
  ): Chunk {
    const { buffer } = this
    let filled = 0
    for (let at = first; at < pieces.length && filled < buffer.length; at++) {
      const start = at === first ? from : 0
      const part = pieces[at]!.subarray(start, start + buffer.length - filled)
      buffer.set(part, filled)
      filled += part.length
    }
    const bytes = buffer.subarray(0, filled)
    const known = this.known.get(blobOffset)
    const isKnown = known && bytesEqual(bytes.subarray(0, known.bytes.length), known.bytes)
    const length = isKnown ? known.bytes.length : findChunkEnd(bytes, this.chunkBytes)
    const entry = isKnown ? known.entry : this.makeEntry(bytes.subarray(0, length))
    let [last, to] = [first, from + length]
    while (to > pieces[last]!.length) to -= pieces[last++]!.length
    return { pieces: pieces.slice(first, last + 1), from, to, length, entry }
  }

  private makeEntry(chunk: Uint8Array): Uint8Array {
    const entry = new Uint8Array(ENTRY_BYTES)
    new DataView(entry.buffer).setUint32(0, chunk.length)
    entry.set(this.hash(chunk), 4)
    return entry
  }
}

const chunkStartsAt = (chunk: Chunk, pieces: ReadonlyArray<Uint8Array>, at: number): boolean => {
  for (const piece of chunk.pieces) if (piece !== pieces[at++]) return false
  return true
}

/**
 * The rolling hash's multiplier. It is even, so each step shifts the contribution of earlier bytes
 * left by one bit. The 32-bit hash therefore depends only on the last 32 bytes.
 */
const FACTOR = 0x9e37_79b2
const WINDOW_BYTES = 32
/**
 * A chunk ends where the 32-bit hash is below 2^20, which happens once in 2^12 positions on
 * average. If such positions were rarer, chunks would be long. If they were more frequent, most
 * chunks would end right after their minimum length. A chunk's end would then depend on its start
 * rather than on its content, and boundaries would not realign after a large edit.
 */
const HASH_BITS_LOW = 20

/** Returns the length of the first chunk in `bytes`. */
const findChunkEnd = (bytes: Uint8Array, chunkBytes: number): number => {
  const lengthMin = getChunkBytesMin(chunkBytes)
  let hash = 0
  for (let at = Math.max(0, lengthMin - WINDOW_BYTES); at < bytes.length;) {
    hash = (Math.imul(hash, FACTOR) + bytes[at++]!) | 0
    if (at >= lengthMin && hash >>> HASH_BITS_LOW === 0) return at
  }
  return bytes.length
}

const encodeManifest = (length: number, chunks: ReadonlyArray<Chunk>): Uint8Array => {
  const manifest = new Uint8Array(MANIFEST_HEADER_BYTES + ENTRY_BYTES * chunks.length)
  manifest.set(TAG)
  new DataView(manifest.buffer).setBigUint64(LENGTH_AT, BigInt(length))
  for (const [i, { entry }] of chunks.entries())
    manifest.set(entry, MANIFEST_HEADER_BYTES + ENTRY_BYTES * i)
  return manifest
}

/**
 * Parses an untrusted manifest and returns the end offset of each chunk. Returns `undefined` unless
 * it describes a blob of `length` bytes whose chunks have at most `chunkBytesMax` bytes each.
 */
export const parseChunkEnds = (
  manifest: Uint8Array,
  length: number,
  chunkBytesMax: number
): ReadonlyArray<number> | undefined => {
  const count = (manifest.length - MANIFEST_HEADER_BYTES) / ENTRY_BYTES
  if (!Number.isInteger(count) || count < 0) return undefined
  for (let i = 0; i < TAG.length; i++) if (manifest[i] !== TAG[i]) return undefined
  const view = new DataView(manifest.buffer, manifest.byteOffset, manifest.length)
  if (view.getBigUint64(LENGTH_AT) !== BigInt(length)) return undefined
  const ends: Array<number> = []
  let end = 0
  for (let i = 0; i < count; i++) {
    const chunkBytes = view.getUint32(MANIFEST_HEADER_BYTES + ENTRY_BYTES * i)
    if (chunkBytes === 0 || chunkBytes > chunkBytesMax) return undefined
    ends.push((end += chunkBytes))
  }
  return end === length ? ends : undefined
}

/** Returns a chunk's digest, as a view into the manifest. */
export const getChunkDigest = (manifest: Uint8Array, chunk: number): Uint8Array => {
  const at = MANIFEST_HEADER_BYTES + ENTRY_BYTES * chunk + 4
  return manifest.subarray(at, at + DIGEST_BYTES)
}
