/**
 * A snapshot's cost is proportional to the changes since the previous snapshot, but its digest
 * depends only on the current state.
 */
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { bytesEqual, toHex } from "../../../base/bytes.ts"
import { LIMITS } from "../../../base/limits.ts"
import { sha256 } from "../../../base/sha256.ts"
import { ManifestBuilder, makeBlob } from "../../../state/blob.ts"
import { Journal } from "../../../state/journal.ts"
import {
  captureState,
  decodeState,
  encodeCaptured,
  encodeState
} from "../../../state/stateCodec.ts"
import { Table } from "../../../state/Table.ts"
import { Snapshot } from "../types/snapshot.ts"

describe("a snapshot of 100,000 entries", () => {
  const count = { encoded: 0, hashes: 0, hashed: 0 }
  const value = (text: string) => ({
    get text() {
      count.encoded++
      return text
    }
  })
  const hash = (bytes: Uint8Array): Uint8Array => {
    count.hashes++
    count.hashed += bytes.length
    return sha256(bytes)
  }
  const lists = new ManifestBuilder(LIMITS.fetchChunkBytes, hash)
  const table = new Table<object>()
  for (let i = 0; i < 100_000; i++) table.set(`k${i}`, value(`value ${i}`))
  const taken = (): Snapshot => {
    Object.assign(count, { encoded: 0, hashes: 0, hashed: 0 })
    const snapshot = new Snapshot(1, [...encodeCaptured(captureState([0, table]))], lists)
    expect(snapshot.digest).toHaveLength(32)
    return snapshot
  }

  it("encodes and hashes every entry once initially", () => {
    const { length, manifest } = taken()
    expect(length).toBeGreaterThan(2_000_000)
    expect(count).toMatchObject({ encoded: 100_000, hashed: length + manifest.length })
  })

  it.each([
    ["changing a value", () => table.set("k5", value("other"))],
    ["lengthening a value", () => table.set("k77777", value("a much longer value"))],
    ["adding an entry", () => table.set("k", value("new"))],
    ["deleting an entry", () => table.delete("k4")]
  ])("re-encodes one page and rehashes only nearby chunks after %s", (_, change) => {
    change()
    const { manifest, bytes } = taken()
    expect(count.encoded).toBeLessThanOrEqual(128)
    // The first chunk contains the table's size, and a change can move a few chunk boundaries.
    expect(count.hashes).toBeLessThan(10)
    expect(count.hashed - manifest.length).toBeLessThan(8 * LIMITS.fetchChunkBytes)
    expect(bytesEqual(bytes, encodeState([0, table]))).toBe(true)
  })

  it("encodes nothing and rehashes only the first chunks if nothing has changed", () => {
    const { manifest } = taken()
    expect(count).toMatchObject({ encoded: 0 })
    expect(count.hashed - manifest.length).toBeLessThan(3 * LIMITS.fetchChunkBytes)
  })
})

it("a snapshot built incrementally matches one built at once and serves any byte range", () => {
  const table = new Table<string>()
  for (let i = 0; i < 900; i++) table.set(`k${i}`, `${i}`.repeat(1 + (i % 50)))
  const bytes = encodeState({ table })
  const made = new Snapshot(1, captureState({ table }), new ManifestBuilder(256, sha256))
  // These later writes must not affect the snapshot.
  for (let i = 0; i < 900; i += 7) table.set(`k${i}`, "later")
  let steps = 0
  for (; !made.isReady; steps++) made.prepare(1_000)
  expect(steps).toBeGreaterThan(bytes.length / 1_500)
  expect(made.digest).toEqual(makeBlob(bytes, 256).digest)
  expect(made.length).toBe(bytes.length)
  for (let offset = 0; offset <= bytes.length + 5; offset += 97) {
    for (const length of [0, 1, 300, 20_000])
      expect(bytesEqual(made.slice(offset, length), bytes.subarray(offset, offset + length))).toBe(
        true
      )
  }
})

const change = fc.record({
  key: fc.nat(600).map((n) => `k${n}`),
  value: fc.option(fc.string({ maxLength: 9 }))
})
const step = fc.oneof(
  { weight: 30, arbitrary: change },
  { weight: 1, arbitrary: fc.constantFrom("snapshot" as const, "install" as const) },
  { weight: 1, arbitrary: fc.array(change, { maxLength: 200, size: "max" }) }
)
type Step = typeof step extends fc.Arbitrary<infer A> ? A : never

/** A node with its own history of table pages and hashed chunks. */
class Node {
  table = new Table<string>()
  private readonly lists = new ManifestBuilder(256, sha256)

  get digest(): string {
    const pieces = [...encodeCaptured(captureState({ table: this.table }))]
    return toHex(new Snapshot(1, pieces, this.lists).digest)
  }
  set({ key, value }: { readonly key: string; readonly value: string | null }): void {
    if (value === null) this.table.delete(key)
    else this.table.set(key, value)
  }
  take(taken: Step): void {
    if (taken === "snapshot") expect(this.digest).toHaveLength(64)
    else if (taken === "install") this.table = decodeState(encodeState(this.table)) as any
    else if (!Array.isArray(taken)) this.set(taken)
    else {
      const journal = new Journal(this.table)
      journal.record(() => taken.forEach((one) => this.set(one)))
      journal.undo()
    }
  }
}

it("nodes with equal states have equal snapshot digests, whatever their histories", async () => {
  const steps = fc.array(step, { maxLength: 1_000, size: "max" })
  await fc.assert(
    fc.property(steps, steps, fc.func(fc.nat()), (first, second, orderOf) => {
      const [a, b] = [new Node(), new Node()]
      for (const one of first) a.take(one)
      for (const one of second) b.take(one)
      expect(b.digest === a.digest).toBe(
        toHex(encodeState(a.table)) === toHex(encodeState(b.table))
      )
      // Give the second node the first node's entries, in a different order.
      const entries = [...a.table.entries()].map(([key, value]) => ({ key, value }))
      for (const [key] of [...b.table.entries()]) if (!a.table.has(key)) b.set({ key, value: null })
      entries.sort((x, y) => orderOf(x.key) - orderOf(y.key))
      for (const entry of entries) b.set(entry)
      expect(b.digest).toBe(a.digest)
    }),
    { numRuns: 30 }
  )
})
