import { createHash } from "node:crypto"
import { describe, expect, it } from "vitest"
import { Table } from "../../../state/Table.ts"
import { StateHasher } from "./stateDigests.ts"

const sha256 = (bytes: Uint8Array) => createHash("sha256").update(bytes).digest()
const hashState = (state: unknown) => {
  const digests = new StateHasher(sha256)
  digests.begin(32, state)
  return digests.advance(Number.POSITIVE_INFINITY)!.digest
}
const KEYS = Array.from({ length: 2_000 }, (_, i) => `key ${i}`)
const makeTable = (keys: ReadonlyArray<string>) =>
  keys.reduce((table, key) => table.set(key, key.repeat(8)), new Table<string>())

describe("StateHasher", () => {
  it("ignores the order of object keys and the layout of table pages", () => {
    const one = { a: { x: 1, y: 2 }, table: makeTable(KEYS) }
    const other = { table: makeTable(KEYS.toReversed()), a: { y: 2, x: 1 } }
    expect(hashState(one)).toEqual(hashState(other))
  })

  it.each(["key 0", "key 500", "key 999"])("detects a different value at %s", (key) => {
    const changed = makeTable(KEYS).set(key, key.repeat(8).toUpperCase())
    expect(hashState(changed)).not.toEqual(hashState(makeTable(KEYS)))
  })

  it("hashes a large state in steps, as it was when the digest began", () => {
    const table = makeTable(KEYS)
    const digests = new StateHasher(sha256)
    digests.begin(32, table)
    expect(digests.advance(1_000)).toBeUndefined()
    expect(digests.isDue(64)).toBe(false)
    table.delete("key 999")
    const digest = hashState(makeTable(KEYS))
    expect(digests.advance(1_000_000)).toEqual({ index: 32, digest })
  })

  it("spaces checkpoints in proportion to the size of the state", () => {
    const digests = new StateHasher(sha256)
    const dueAfter = (state: unknown) => {
      digests.begin(32, state)
      digests.advance(Number.POSITIVE_INFINITY)
      return [16, 32, 1_024, 2_048].filter((index) => digests.isDue(index))
    }
    expect(dueAfter(new Uint8Array(1_000_000))).toEqual([2_048])
    expect(dueAfter({})).toEqual([32, 1_024, 2_048])
  })
})
