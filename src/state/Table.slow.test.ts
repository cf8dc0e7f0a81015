import { isDeepStrictEqual } from "node:util"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { bytesEqual } from "../base/bytes.ts"
import { Journal } from "./journal.ts"
import {
  decodeState,
  decodeSteps,
  encodeState,
  NotSerializableError,
  packPages
} from "./stateCodec.ts"
import { isMadeOfTables, PACKED_SIZE_MIN, Table } from "./Table.ts"

/** UTF-16 and UTF-8 sort some of these characters differently. Two are lone surrogates. */
const DIGITS = ["0", "A", "\x7f", "é", "€", "\ud800", "😀", "\udc00", "\ufeff", "\uffff"]
/** Returns a distinct key for each number. One key is empty, and some are prefixes of others. */
const makeKey = (n: number): string =>
  n === 0 ? "" : [...`${n}`].map((digit) => DIGITS[Number(digit)]).join("")

const write = fc.record({
  key: fc.integer({ min: 0, max: 400 }).map(makeKey),
  value: fc.option(fc.string({ maxLength: 3 }))
})
const apply = (
  to: { set: (key: string, value: string) => unknown; delete: (key: string) => unknown },
  { key, value }: { key: string; value: string | null }
) => (value === null ? to.delete(key) : to.set(key, value))
const sorted = (map: Map<string, string>) =>
  [...map].sort(([a], [b]) => (a < b ? -1 : Number(a > b)))

describe("Table", () => {
  it("behaves like a sorted map", async () => {
    await fc.assert(
      fc.property(fc.array(write, { maxLength: 1_000, size: "max" }), fc.nat(), (all, number) => {
        const from = makeKey(number)
        const [table, map] = [new Table<string>(), new Map<string, string>()]
        for (const one of all) expect(apply(table, one) === false).toBe(apply(map, one) === false)
        expect([...table.entries()]).toEqual(sorted(map))
        expect([...table.entries(from)]).toEqual(sorted(map).filter(([key]) => key >= from))
        expect(table.size).toBe(map.size)
        for (const { key } of all)
          expect([table.get(key), table.has(key)]).toEqual([map.get(key), map.has(key)])
      }),
      { numRuns: 50 }
    )
  })

  it("iterates over a range in either direction, even while it is modified", async () => {
    const end = fc.option(fc.integer({ min: 0, max: 400 }).map(makeKey), { nil: undefined })
    const range = fc.record({
      from: end,
      to: end,
      reverse: fc.boolean(),
      limit: fc.option(fc.nat(200), { nil: undefined })
    })
    const writes = fc.array(write, { maxLength: 300, size: "max" })
    await fc.assert(
      fc.property(writes, range, writes, (before, { from, to, reverse, limit }, during) => {
        const [table, map] = [new Table<string>(), new Map<string, string>()]
        for (const one of before) for (const to of [table, map]) apply(to, one)
        const left = [...during]
        let last: string | undefined
        let count = 0
        for (const [key, value] of table.entries({ from, to, reverse, limit })) {
          const isNext = ([it]: readonly [string, string]) =>
            (from === undefined || it >= from) &&
            (to === undefined || it <= to) &&
            (last === undefined || (reverse ? it < last : it > last))
          const next = sorted(map)
            .filter(isNext)
            .at(reverse ? -1 : 0)
          expect([key, value]).toEqual(next)
          last = key
          count++
          for (const one of left.splice(0, 3)) for (const to of [table, map]) apply(to, one)
        }
        expect(count).toBeLessThanOrEqual(limit ?? count)
        const all = [...table.entries({ from, to, reverse })]
        const wanted = sorted(map).filter(
          ([key]) => key >= (from ?? "") && (to === undefined || key <= to)
        )
        expect(all).toEqual(reverse ? wanted.reverse() : wanted)
      }),
      { numRuns: 20 }
    )
  })

  it("restores its original encoding when recorded changes are undone", async () => {
    const changes = fc.array(write, { maxLength: 300, size: "max" })
    await fc.assert(
      fc.property(changes, changes, (before, after) => {
        const table = new Table<string>()
        for (const one of before) apply(table, one)
        const bytes = encodeState(table)
        const journal = new Journal(table)
        journal.record(() => after.forEach((one) => apply(table, one)))
        journal.undo()
        expect(encodeState(table)).toEqual(bytes)
      }),
      { numRuns: 50 }
    )
  })

  it("reports a dirty page once, however often the table was copied", () => {
    const table = new Table<number>()
    for (let i = 0; i < PACKED_SIZE_MIN; i++) table.set(`k${i}`, i)
    table.takeDirtyPages()
    for (let i = 0; i < 5; i++) {
      table.copy()
      table.set("k0", i)
    }
    expect(table.takeDirtyPages()).toHaveLength(1)
  })

  it("can be modified independently of its copies", async () => {
    const changes = fc.array(write, { maxLength: 300, size: "max" })
    await fc.assert(
      fc.property(changes, changes, changes, (before, here, there) => {
        const [table, map] = [new Table<string>(), new Map<string, string>()]
        for (const one of before) [table, map].forEach((to) => apply(to, one))
        const [copy, mapCopy] = [table.copy(), new Map(map)]
        for (const one of here) [table, map].forEach((to) => apply(to, one))
        for (const one of there) [copy, mapCopy].forEach((to) => apply(to, one))
        expect([...table.entries()]).toEqual(sorted(map))
        expect([...copy.entries()]).toEqual(sorted(mapCopy))
        expect(copy.size).toBe(mapCopy.size)
      }),
      { numRuns: 50 }
    )
  })

  it("stays sorted when it is large and its copies are modified", async () => {
    // This size requires more than one level of branch nodes.
    const SIZE = 16_000
    const keyOf = (n: number) => `${(n * 7_919) % SIZE}`.padStart(5, "0")
    const textOf = (entries: Iterable<unknown>) => [...entries].join()
    const full = new Table<string>()
    for (let n = 0; n < SIZE; n++) full.set(keyOf(n), "a")
    const range = fc.record({
      from: fc.nat(SIZE),
      count: fc.constantFrom(0, 1, 300, SIZE / 2),
      value: fc.option(fc.constantFrom("b", "c"))
    })
    const changed = (
      ranges: ReadonlyArray<{ from: number; count: number; value: string | null }>
    ) => {
      const [table, map] = [full.copy(), new Map(full.entries())]
      for (const { from, count, value } of ranges)
        for (let n = from; n < from + count; n++)
          for (const to of [table, map]) apply(to, { key: `${n}`.padStart(5, "0"), value })
      return { table, map }
    }
    const ranges = fc.array(range, { maxLength: 4 })
    await fc.assert(
      fc.property(ranges, ranges, (here, there) => {
        for (const { table, map } of [changed(here), changed(there)]) {
          expect(textOf(table.entries())).toBe(textOf(sorted(map)))
          expect(textOf(table.entries({ reverse: true }))).toBe(textOf(sorted(map).reverse()))
        }
      }),
      { numRuns: 5 }
    )
  })

  it("has an encoding that ignores insertion order and round-trips", () => {
    const keys = Array.from({ length: 1_000 }, (_, i) => `k${i}`)
    const filled = (order: ReadonlyArray<string>) =>
      order.reduce((table, key) => table.set(key, { key }), new Table<object>())
    const bytes = encodeState(filled(keys))
    expect(encodeState(filled(keys.toReversed()))).toEqual(bytes)
    expect(encodeState(decodeState(bytes))).toEqual(bytes)
  })

  it("re-encodes only the pages that changed", () => {
    let encoded = 0
    const value = (text: string) => ({
      get text() {
        encoded++
        return text
      }
    })
    const table = new Table<object>()
    for (let i = 0; i < 10_000; i++) table.set(`k${i}`, value("a"))
    encodeState(table)
    expect(encoded).toBe(10_000)
    table.set("k7", value("b"))
    encodeState(table)
    expect(encoded).toBeLessThan(10_000 + 130)
  })
})

/** A large table keeps most of its pages packed, which means stored only as encoded bytes. */
describe("a large Table", () => {
  const SIZE = 10_000
  const [numbers, texts] = [fc.nat(9), fc.string({ maxLength: 40 })]
  const table = fc.string().map((text) => new Table<string>().set("in", text))
  const values = fc.oneof(
    numbers,
    texts,
    fc.record({ text: texts, n: numbers }, { noNullPrototype: true }),
    table
  )
  const writes = fc.array(fc.record({ key: fc.nat(SIZE + 99), value: fc.option(values) }), {
    maxLength: 60,
    size: "max"
  })
  const full = new Table<unknown>()
  for (let n = 0; n < SIZE; n++) full.set(makeKey(n), { text: `value ${n} of many`, n })
  const same = (a: Table<unknown>, b: Table<unknown>) =>
    bytesEqual(encodeState(a), encodeState(b)) &&
    isDeepStrictEqual([...a.entries()].map(plain), [...b.entries()].map(plain))
  const plain = ([key, value]: readonly [string, unknown]) => [
    key,
    value instanceof Table ? [...value.entries()] : value
  ]
  /** Operations that may pack or share pages, but must not change the table's contents. */
  const steps = {
    rest: (it: Table<unknown>) => packPages([it]),
    encode: (it: Table<unknown>) => void encodeState(it),
    copy: (it: Table<unknown>) => it.copy(),
    install: (it: Table<unknown>) => decodeState(encodeState(it)) as Table<unknown>
  }
  const step = fc.constantFrom(...Object.values(steps))

  it("has the same entries and encoding whether or not its pages are packed", async () => {
    const all = fc.array(fc.tuple(writes, writes, step), { minLength: 5, maxLength: 12 })
    await fc.assert(
      fc.property(all, (rounds) => {
        let table = full.copy()
        const unpacked = new Table<unknown>()
        for (const [key, value] of full.entries()) unpacked.set(key, value)
        const write = (to: Table<unknown>, { key, value }: (typeof rounds)[0][0][0]) =>
          value === null ? to.delete(makeKey(key)) : to.set(makeKey(key), value)
        for (const [kept, undone, take] of rounds) {
          for (const one of kept)
            expect(write(table, one) === false).toBe(write(unpacked, one) === false)
          const journal = new Journal(table)
          journal.record(() => undone.forEach((one) => write(table, one)))
          journal.undo()
          table = take(table) ?? table
        }
        expect(same(table, unpacked)).toBe(true)
      }),
      { numRuns: 20 }
    )
  })

  it("keeps most pages packed after scattered inserts, and all pages after decoding", () => {
    const countUnpacked = (table: Table<unknown>) =>
      table.listPages().filter(({ packed }) => packed === undefined).length
    const table = new Table<unknown>()
    for (let n = 0; n < 4 * SIZE; n++) {
      table.set(makeKey((n * 7_919) % (4 * SIZE)), { text: `value ${n} of many`, n })
      packPages([table])
    }
    expect(countUnpacked(table)).toBeLessThan(table.listPages().length / 4)
    expect(countUnpacked(decodeState(encodeState(table)) as Table<unknown>)).toBe(0)
  })

  it("is decoded page by page and rejected if its encoding is corrupt", () => {
    const bytes = encodeState([full])
    const pages = [...decodeSteps([bytes])]
    expect(pages.length).toBeGreaterThan(SIZE / 128)
    expect(Math.max(...pages)).toBeLessThan(10_000)
    for (const [at, byte] of [
      [bytes.length - 1, 255],
      [bytes.length / 2, 255],
      // This turns key "A" into "B", which sorts after the next key, "A0".
      [bytes.indexOf("A".charCodeAt(0)), "B".charCodeAt(0)]
    ] as const) {
      const wrong = bytes.slice()
      wrong[Math.floor(at)] = byte
      expect(() => decodeState(wrong)).toThrow(NotSerializableError)
    }
    expect(() => decodeState(bytes.subarray(0, -1))).toThrow(NotSerializableError)
  })
})

it("isMadeOfTables accepts only a Table or an object of Tables and primitives", () => {
  const table = new Table()
  expect([table, { a: table, b: table, n: 1 }, {}].every(isMadeOfTables)).toBe(true)
  expect([{ a: table, n: [] }, [table], null, 1, new Map()].some(isMadeOfTables)).toBe(false)
})
