import { expect, it } from "vitest"
import { cloneState } from "./clone.ts"
import { decodeState, encodePages, encodeState } from "./stateCodec.ts"
import { Table } from "./Table.ts"

const make = () => ({
  count: 1,
  big: 2n,
  text: "a",
  nothing: undefined,
  none: null,
  bytes: Uint8Array.of(1, 2),
  at: new Date(1),
  list: [{ a: 1 }],
  map: new Map([["k", new Set([1])]]),
  table: new Table<object>().set("k", { value: 1 }).set("l", { value: 2 })
})

it("cloneState returns an equal copy that is independent of the original", () => {
  const state = make()
  const copy = cloneState(state) as ReturnType<typeof make>
  expect(encodeState(copy)).toEqual(encodeState(state))
  state.bytes[0] = 9
  state.at.setTime(9)
  state.list[0]!.a = 9
  state.map.get("k")!.add(9)
  state.table.set("k", { value: 9 }).delete("l")
  expect(encodeState(copy)).toEqual(encodeState(make()))
  copy.table.set("m", { value: 3 })
  expect((decodeState(encodeState(state)) as ReturnType<typeof make>).table.size).toBe(1)
})

it("encodePages pre-encodes pages incrementally without changing the encoding", () => {
  const [table, other] = [new Table<number>(), new Table<number>()]
  for (let i = 0; i < 2_000; i++) table.set(`k${i}`, i)
  for (let i = 0; i < 2_000; i++) other.set(`k${i}`, i)
  let rounds = 0
  for (let next: number | undefined = 0; next !== undefined; rounds++)
    next = encodePages([table], next, 3)
  expect(rounds).toBe(Math.ceil(table.listPages().length / 3))
  expect(table.listPages().every(({ bytes }) => bytes !== undefined)).toBe(true)
  expect(encodeState(table)).toEqual(encodeState(other))
})
