import { describe, expect, it } from "vitest"
import { LIMITS } from "../base/limits.ts"
import { Prng } from "../base/prng.ts"
import { makeBlob } from "./blob.ts"
import { SnapshotAssembler, toDownloadParts } from "./blobStream.ts"

const makeSnapshot = (seed: number) => {
  const random = new Prng(seed)
  return makeBlob(
    new Uint8Array(100_000).map(() => random.below(256)),
    LIMITS.fetchChunkBytes
  )
}

describe("SnapshotAssembler", () => {
  const snapshot = makeSnapshot(1)
  const parts = [...toDownloadParts(snapshot)]

  it.each([
    ["sends a different snapshot", [...toDownloadParts(makeSnapshot(2))], 1, 0],
    ["sends an endless manifest", [parts[0]!, parts[0]!], 1, 0],
    ["alters a chunk", parts.with(4, parts[4]!.toReversed()), 4, 2],
    ["skips a chunk", parts.toSpliced(3, 1), 3, 1],
    ["stops early", parts.slice(0, 5), -1, 3]
  ])("continues from a correct replica after another %s", (_, faulty, rejectedAt, chunks) => {
    const written: Array<Uint8Array> = []
    const assembler = new SnapshotAssembler(snapshot, (chunk) => void written.push(chunk))
    const accept = assembler.addSource()
    expect(faulty.findIndex((part) => !accept(part))).toBe(rejectedAt)
    expect([written.length, assembler.isComplete]).toEqual([chunks, false])
    parts.every(assembler.addSource())
    expect(assembler.isComplete).toBe(true)
    expect(Buffer.concat(written).equals(snapshot.bytes)).toBe(true)
  })
})
