import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { concatAll, toHex } from "../base/bytes.ts"
import { Prng } from "../base/prng.ts"
import { sha256 } from "../base/sha256.ts"
import {
  getChunkDigest,
  getManifestBytesMax,
  ManifestBuilder,
  makeBlob,
  parseChunkEnds
} from "./blob.ts"

const bytes = Uint8Array.from({ length: 10 }, (_, i) => i)
const random = (length: number, seed = 1): Uint8Array => {
  const draw = new Prng(seed)
  return Uint8Array.from({ length }, () => draw.below(256))
}
const getChunkEnds = (of: Uint8Array, chunkBytes: number): ReadonlyArray<number> =>
  parseChunkEnds(makeBlob(of, chunkBytes).manifest, of.length, chunkBytes)!

describe("a blob's digest", () => {
  it("is the SHA-256 of the manifest of its chunks' lengths and digests", () => {
    const { manifest, digest } = makeBlob(bytes, 8)
    expect(digest).toEqual(sha256(manifest))
    expect(manifest).toHaveLength(24 + 2 * 36)
    expect(String.fromCharCode(...manifest.subarray(0, 16))).toBe("quorate.blob.v1\0")
    expect(toHex(manifest.subarray(16, 28))).toBe("000000000000000a00000002")
    expect(getChunkDigest(manifest, 0)).toEqual(sha256(bytes.subarray(0, 2)))
    expect(getChunkDigest(manifest, 1)).toEqual(sha256(bytes.subarray(2)))
  })

  it("depends on the content, the length and the chunk size", () => {
    const digests = [
      makeBlob(bytes, 8),
      makeBlob(bytes, 4),
      makeBlob(bytes.subarray(0, 9), 8),
      makeBlob(bytes.with(9, 0), 8),
      makeBlob(new Uint8Array(0), 8)
    ].map(({ digest }) => toHex(digest))
    expect(new Set(digests).size).toBe(digests.length)
  })

  it("can use a custom SHA-256 implementation", () => {
    expect(makeBlob(bytes, 4, () => new Uint8Array(32).fill(7)).digest).toEqual(
      new Uint8Array(32).fill(7)
    )
  })
})

describe("content-defined chunking", () => {
  /** A literal implementation of the chunking rule in docs/reference/wire-protocol.md. */
  const slowEnds = (of: Uint8Array, chunkBytes: number): ReadonlyArray<number> => {
    const ends: Array<number> = []
    let [hash, length] = [0n, 0]
    for (const [at, byte] of of.entries()) {
      hash = (hash * 2_654_435_762n + BigInt(byte)) % 2n ** 32n
      length++
      const isLow = hash < 2n ** 20n && length >= Math.floor(chunkBytes / 4)
      if (!isLow && length < chunkBytes && at < of.length - 1) continue
      ends.push(at + 1)
      hash = 0n
      length = 0
    }
    return ends
  }

  it("places boundaries as the wire protocol specifies", () => {
    for (const chunkBytes of [1, 2, 3, 63, 64, 100, 1_000, 9_001])
      expect(getChunkEnds(random(20_000), chunkBytes)).toEqual(slowEnds(random(20_000), chunkBytes))
    expect(getChunkEnds(new Uint8Array(1_000), 100)).toEqual(slowEnds(new Uint8Array(1_000), 100))
  })

  it("preserves most chunks after an insertion shifts their offsets", () => {
    const before = random(1_000_000)
    const after = concatAll([before.subarray(0, 5_000), random(7, 2), before.subarray(5_000)])
    const digestsOf = (of: Uint8Array): ReadonlyArray<string> => {
      const { manifest } = makeBlob(of, 16_384)
      return getChunkEnds(of, 16_384).map((_, chunk) => toHex(getChunkDigest(manifest, chunk)))
    }
    const had = new Set(digestsOf(before))
    expect(had.size).toBeGreaterThan(80)
    expect(digestsOf(after).filter((digest) => !had.has(digest)).length).toBeLessThan(10)
  })

  it("does not depend on how the input is split or on previously hashed blobs", async () => {
    const piece = fc.record({ seed: fc.nat(50), length: fc.integer({ min: 0, max: 90 }) })
    const all = Array.from({ length: 51 }, (_, seed) =>
      Array.from({ length: 91 }, (_, length) => random(length, seed))
    )
    await fc.assert(
      fc.property(
        fc.array(fc.array(piece, { maxLength: 40 }), { maxLength: 6 }),
        fc.integer({ min: 1, max: 200 }),
        (blobs, chunkBytes) => {
          const lists = new ManifestBuilder(chunkBytes, sha256)
          for (const blob of blobs) {
            const pieces = blob.map(({ seed, length }) => all[seed]![length]!)
            const { manifest } = makeBlob(concatAll(pieces), chunkBytes)
            expect(toHex(lists.build(pieces))).toBe(toHex(manifest))
          }
        }
      )
    )
  })
})

describe("a blob's manifest", () => {
  const { manifest } = makeBlob(bytes, 8)
  it("yields the chunk boundaries and stays within its size bound", () => {
    expect(parseChunkEnds(manifest, 10, 8)).toEqual([2, 10])
    expect(parseChunkEnds(makeBlob(new Uint8Array(0), 8).manifest, 0, 8)).toEqual([])
    expect(getManifestBytesMax(268_435_456, 32_768)).toBe(1_179_672)
    expect(makeBlob(random(999), 10).manifest.length).toBeLessThanOrEqual(
      getManifestBytesMax(999, 10)
    )
  })
  it("is rejected if it is truncated or has a wrong length, tag or chunk size", () => {
    expect(parseChunkEnds(manifest, 9, 8)).toBeUndefined()
    expect(parseChunkEnds(manifest, 10, 7)).toBeUndefined()
    expect(parseChunkEnds(manifest.with(0, 0), 10, 8)).toBeUndefined()
    expect(parseChunkEnds(manifest.with(27, 0), 10, 8)).toBeUndefined()
    expect(parseChunkEnds(manifest.with(27, 1), 10, 8)).toBeUndefined()
    for (const end of [0, 23, 24, 28, 60, manifest.length - 1])
      expect(parseChunkEnds(manifest.subarray(0, end), 10, 8)).toBeUndefined()
  })
})

it("a builder takes the hashes of a known blob only for the chunks that are equal", () => {
  const prng = new Prng(3)
  const bytes = Uint8Array.from({ length: 20_000 }, () => prng.below(256))
  const known = makeBlob(bytes, 256)
  const edits = [
    bytes.slice(),
    bytes.with(9_000, ~bytes[9_000]!),
    bytes.slice(1),
    bytes.slice(0, -300),
    concatAll([bytes, bytes])
  ]
  const hashed = edits.map((edited) => {
    let count = 0
    const builder = new ManifestBuilder(256, (chunk) => {
      count++
      return sha256(chunk)
    })
    builder.withKnown(known, () =>
      expect(builder.build([edited])).toEqual(makeBlob(edited, 256).manifest)
    )
    return count
  })
  expect(hashed[0]).toBe(1)
  expect(hashed[1]).toBeLessThan(5)
})
