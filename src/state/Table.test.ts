import { inspect } from "node:util"
import { expect, it } from "vitest"
import { decodeState, encodeState, packPages } from "./stateCodec.ts"
import { PACKED_SIZE_MIN, Table } from "./Table.ts"

const makeTable = (...keys: Array<string>): Table<string> =>
  keys.reduce((table, key) => table.set(key, key), new Table<string>())

it("a large Table packs its entries", () => {
  const table = makeTable()
  for (let key = 0; key < PACKED_SIZE_MIN; key++) table.set(`${key}`, "value")
  table.set("0", "value")
  expect(table.listPages()[0]!.bytesAt(0)).toBeUndefined()
  packPages([table])
  expect(Buffer.from(table.listPages()[0]!.bytesAt(0)!).toString()).toContain("value")
})

it("a Table has no entry for the key undefined, which untyped code may pass", () => {
  const key = undefined as never
  for (const table of [makeTable(), makeTable("a")])
    expect([table.has(key), table.get(key), table.delete(key)]).toEqual([false, undefined, false])
})

it("a Table rejects a key that is not a string", () => {
  expect(() => makeTable().set(1 as never, "a")).toThrow("expected a string, but got number")
})

it("a Table has all its entries in JSON, and is never cloned without them", () => {
  expect(JSON.stringify(makeTable("b", "a"))).toBe('{"a":"a","b":"b"}')
  expect(() => structuredClone(makeTable("a"))).toThrow("a Table, which has a copy() method")
})

it("an entry that contains a Table is not packed, even by decoding", () => {
  const makeLarge = () => {
    const table = new Table<unknown>()
    for (let key = 0; key < PACKED_SIZE_MIN; key++) table.set(`${key}`, key)
    return table
  }
  const entry = { inner: makeLarge(), after: "end" }
  const outer = makeLarge().set("0", entry)
  packPages([outer])
  const decoded = decodeState(encodeState(outer)) as typeof outer
  for (const table of [outer, decoded]) expect(table.listPages()[0]!.bytesAt(0)).toBeUndefined()
  expect(Buffer.compare(encodeState(decoded.get("0")), encodeState(entry))).toBe(0)
})

it.each([PACKED_SIZE_MIN, 100])("deleting all but %i entries frees their bytes", (kept) => {
  const table = makeTable()
  for (let key = 0; key < 4 * PACKED_SIZE_MIN; key++) table.set(`${key}`, "value")
  const step = Math.floor(table.size / kept)
  for (const isLastRound of [false, true]) {
    packPages([table])
    for (const [key] of table.entries())
      if (Number(key) % (isLastRound ? step : 4) > 0) table.delete(key)
  }
  packPages([table])
  const bytes = table.listPages().reduce((sum, { packed }) => sum + (packed?.size ?? 0), 0)
  expect(bytes).toBeLessThan(2 * encodeState(table).length)
})

it("the writes to discarded copies of a Table do not accumulate in its pages", () => {
  const original = makeTable()
  for (let key = 0; key < PACKED_SIZE_MIN; key++) original.set(`${key}`, "value")
  const table = decodeState(encodeState(original)) as typeof original
  for (let round = 0; round < 50; round++) {
    const copy = table.copy()
    for (const { first } of table.listPages())
      copy.set(`${first}+`, "a".repeat(round === 0 ? 5_000 : 50))
    packPages([copy])
  }
  for (const page of table.listPages()) expect(page.packed!.size).toBeLessThan(2_000)
})

it.each([
  { reverse: false, expected: ["a", "b", "c"] },
  { reverse: true, expected: ["c", "b", "a"] }
])(
  "Table.entries skips no key when each is deleted (reverse: $reverse)",
  ({ reverse, expected }) => {
    const table = makeTable("a", "b", "c")
    const visited: Array<string> = []
    for (const [key] of table.entries({ reverse })) {
      visited.push(key)
      table.delete(key)
    }
    expect(visited).toEqual(expected)
  }
)

it("a Table prints like a Map, within the depth and the length that the caller allows", () => {
  const table = makeTable("a", "b")
  expect(inspect(table)).toBe("Table(2) { 'a' => 'a', 'b' => 'b' }")
  expect(inspect(table, { depth: null })).toBe(inspect(table, { depth: 0 }))
  expect(inspect({ table }, { depth: 0 })).toBe("{ table: [Table] }")
  expect(inspect(table, { maxArrayLength: 1 })).toBe("Table(2) { 'a' => 'a',   ... 1 more }")
})
