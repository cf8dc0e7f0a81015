/** Checks that a service's large tables store their rows outside the JavaScript heap. */
import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { Table } from "quorate"
import { expect, it } from "vitest"
import { packPages } from "../internal/pure.ts"
import { makeBox, runInBox } from "./draft.ts"
import { applyPatches, diffStates } from "./patches.ts"
import { indexBy } from "./secondaryIndex.ts"
import { checkChanges } from "./validState.ts"

setFlagsFromString("--expose-gc")
const collect: () => void = runInNewContext("gc")
const measureHeap = (): number => {
  // The last command's objects stay reachable until the next command.
  runInBox(makeBox(0), () => {})
  collect()
  return process.memoryUsage().heapUsed
}

const ROWS = 120_000
/** A row takes about 250 bytes as objects, and an entry of an index about 130. */
const ROW_BYTES_MAX = 50

const makeState = () => makeBox({ shop: { rows: new Table<{ text: string; at: Date }>() } })
const insert = (before: ReturnType<typeof makeState>, from: number, count: number, step = 1) => {
  const { box, tables } = runInBox(before, ({ shop }) => {
    for (let i = from; i < from + count; i++)
      shop.rows.set(`${1e9 + ((i * step) % ROWS)}`, { text: `${i}`.repeat(9), at: new Date(i) })
  })
  packPages(tables)
  return box
}

it.each([
  { name: "in small batches", count: 500, step: 1 },
  { name: "in no order", count: 2_000, step: 7_919 },
  { name: "at once", count: ROWS, step: 1 }
])("rows that are written $name leave the heap at the leader and at a follower", (writes) => {
  const before = measureHeap()
  let [leader, follower] = [makeState(), makeState()]
  for (let from = 0; from < ROWS; from += writes.count) {
    const next = insert(leader, from, writes.count, writes.step)
    follower = applyPatches(follower, diffStates(leader, next))
    leader = next
  }
  expect((measureHeap() - before) / ROWS / 2).toBeLessThan(ROW_BYTES_MAX)
  expect([leader.state.shop.rows.size, follower.state.shop.rows.size]).toEqual([ROWS, ROWS])
})

it("the entries of a secondary index leave the heap", () => {
  const byTime = indexBy((row: { at: Date }) => row.at)
  const half = insert(makeState(), 0, ROWS / 2)
  const whole = insert(half, ROWS / 2, ROWS / 2)
  const before = measureHeap()
  for (const { state } of [half, whole]) byTime(state.shop.rows).next()
  expect((measureHeap() - before) / ROWS).toBeLessThan(ROW_BYTES_MAX)
  expect([...byTime(whole.state.shop.rows)]).toHaveLength(ROWS)
})

it("packing a page adds no patches for the rows that a command has not changed", () => {
  // The first rows were written while the table was small, so they are still objects.
  const before = insert(makeState(), 0, 9_000)
  expect(diffStates(before, insert(before, ROWS + 1, 1))).toHaveLength(1)
})

const makeRows = <Row>(count: number, makeRow: (n: number) => Row): Table<Row> => {
  const rows = new Table<Row>()
  for (let n = 0; n < count; n++) rows.set(`${1e4 + n}`, makeRow(n))
  return rows
}

it.each([
  { name: "string", value: "x".repeat(10_000) },
  { name: "byte array", value: new Uint8Array(10_000) },
  { name: "bigint", value: 1n << 80_000n }
])("a $name that all rows share is rejected before it is copied for each", ({ value }) => {
  const before = makeBox(makeRows(9_000, () => ({ value: null as unknown })))
  const { arrayBuffers } = process.memoryUsage()
  const { box } = runInBox(before, (rows) => {
    for (const [, row] of rows.entries()) row.value = value
  })
  const patches = diffStates(before, box)
  expect(process.memoryUsage().arrayBuffers - arrayBuffers).toBeLessThan(1e6)
  expect(() => checkChanges(patches, undefined, 1e6)).toThrow("command changes too much state")
})

it("a packed row yields a patch only if its content or the order of its keys changes", () => {
  const makeRow = () => ({ list: [0, { n: Number.NaN }], at: new Date(1), bytes: Uint8Array.of(1) })
  const before = makeBox(makeRows<object>(9_000, makeRow))
  const countPatches = (change: (row: object) => object) => {
    const { box } = runInBox(before, (rows) => void rows.set("10000", change(rows.get("10000")!)))
    return diffStates(before, box).length
  }
  expect([countPatches((row) => row), countPatches(makeRow)]).toEqual([0, 0])
  const changes = [
    { list: [-0, { n: Number.NaN }] },
    { list: [0, { n: Number.NaN }, 1] },
    { list: { ...makeRow().list } },
    { at: new Date(2) },
    { at: {} },
    { bytes: [1] },
    { bytes: Uint8Array.of(2) },
    { extra: undefined }
  ]
  for (const change of changes) expect(countPatches((row) => ({ ...row, ...change }))).toBe(1)
  expect(countPatches((row) => ({ at: null, ...row }))).toBe(1)
})

it("a reader receives a frozen row without a prototype from a table of any size", () => {
  for (const count of [1, 9_000]) {
    const row = insert(makeState(), 0, count).state.shop.rows.get(`${1e9 + count - 1}`)!
    expect([Object.isFrozen(row), Object.getPrototypeOf(row)]).toEqual([true, null])
  }
})

it("updating an index does not lose a write to a nested table", () => {
  type Row = { n: number; inner?: Table<Row> }
  const makeTable = () => makeRows<Row>(8_200, (n) => ({ n }))
  const byNumber = indexBy((row: Row) => row.n)
  let box = makeBox(makeTable())
  const follow = (command: (rows: Table<Row>) => unknown): void => {
    box = applyPatches(box, diffStates(box, runInBox(box, (rows) => void command(rows)).box))
  }
  const getInner = (rows: Table<Row>) => rows.get("18190")!.inner!
  follow((rows) => byNumber(rows).next())
  follow((rows) => (rows.get("18190")!.inner = makeTable()))
  follow((rows) => Array.from({ length: 20 }, (_, n) => getInner(rows).delete(`${1e4 + n}`)))
  follow((rows) => getInner(rows).set("18199", { n: 1 }))
  follow((rows) => {
    const row = getInner(rows).get("18199")!
    byNumber(rows).next()
    row.n = 42
  })
  expect(getInner(box.state).get("18199")!.n).toBe(42)
})
