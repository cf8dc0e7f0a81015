import { runInNewContext } from "node:vm"
import { describe, expect, it } from "vitest"
import { decodeState, encodeState, splitAtValues } from "../../../../src/state/stateCodec.ts"
import { PACKED_SIZE_MIN, Table } from "../../../../src/state/Table.ts"
import { runAtTime } from "../clusterDate.ts"
import { getDueCommands } from "../scheduled.ts"
import { freeze, runOnDraft } from "./draft.ts"
import { applyPatches, diffStates } from "./patches.ts"
import { indexBy } from "./secondaryIndex.ts"

type Row = { at: Date }
const makeRows = (count: number): Table<Row> => {
  const rows = new Table<Row>()
  for (let i = 0; i < count; i++) rows.set(`${i}`, { at: new Date(-i) })
  return decodeState(encodeState(rows)) as Table<Row>
}
const before = freeze({
  at: new Date(0),
  list: [new Date(0)],
  small: makeRows(3),
  packed: makeRows(PACKED_SIZE_MIN)
})
type State = typeof before

describe("a date", () => {
  it("that a command modifies in place is replicated, and the old state keeps its time", () => {
    const { state } = runOnDraft(before, ({ at, list }) => [at.setTime(1), list[0]!.setTime(2)])
    const patches = decodeState(encodeState(diffStates(before, state))) as []
    expect(patches).toEqual([
      { set: ["at"], value: new Date(1) },
      { set: ["list", 0], value: new Date(2) }
    ])
    const { at, list } = applyPatches(before, patches)
    expect([at, ...list, before.at, ...before.list].map(Number)).toEqual([1, 2, 0, 0])
  })

  it("that a command only reads, or replaces with an equal date, causes no patch", () => {
    expect(runOnDraft(before, ({ at, list }) => [at, list[0]]).state).toBe(before)
    const { state } = runOnDraft(before, (draft) => void (draft.at = new Date(0)))
    expect(diffStates(before, state)).toEqual([])
  })

  it("cannot be modified in a frozen state, but its draft and its copy can", () => {
    expect(() => before.at.setUTCFullYear(2030)).toThrow("cannot modify a frozen Date")
    expect(() => before.small.get("0")!.at.setTime(1)).toThrow("cannot modify a frozen Date")
    for (const name of ["small", "packed"] as const) {
      const { state } = runOnDraft(before, (draft) => draft[name].get("0")!.at.setTime(1))
      expect([before, state].map((it) => Number(it[name].get("0")!.at))).toEqual([0, 1])
    }
    expect(before.at).toStrictEqual(new Date(0))
    expect(new (before.at.constructor as DateConstructor)(before.at).setTime(1)).toBe(1)
  })

  it("is not shared with the code that stored it, even if it comes from another realm", () => {
    const at: Date = runInNewContext("new Date(1)")
    const { state } = runOnDraft(before, (draft) => void (draft.at = at))
    expect(decodeState(encodeState(at))).toEqual(new Date(1))
    at.setTime(2)
    expect(state.at).toEqual(new Date(1))
  })

  it("that is invalid stays invalid, causes no further patch and is never due", () => {
    const invalidate = (draft: State) => void (draft.at = new Date("soon"))
    const { state } = runOnDraft(before, invalidate)
    expect(Number(decodeState(encodeState(state.at)))).toBeNaN()
    expect(diffStates(state, runOnDraft(state, invalidate).state)).toEqual([])
    const schedules = { never: () => state.at, some: () => [state.at, 9, new Date(7)] }
    expect(getDueCommands(schedules, state)).toEqual([{ name: "some", atMs: 7 }])
  })

  it("survives a snapshot that is split at any byte", () => {
    const bytes = encodeState([new Date(1), makeRows(2), new Date(2)])
    const pieces = [...splitAtValues(Array.from(bytes, (byte) => Uint8Array.of(byte)))]
    expect(Buffer.concat(pieces)).toEqual(Buffer.from(bytes))
    expect(pieces.at(-1)).toEqual(encodeState(new Date(2)))
  })

  it("is an index key that sorts by time, alone or in a compound key", () => {
    const keysOf = (entries: Iterable<readonly [string, Row]>) => [...entries].map(([key]) => key)
    const byTime = indexBy(({ at }: Row) => at)
    expect(keysOf(byTime(before.small, { to: new Date(-1) }))).toEqual(["2", "1"])
    const compound = indexBy(({ at }: Row) => ["row", at])
    expect(keysOf(compound(before.packed, { from: ["row", -1] }))).toEqual(["1", "0"])
  })
})

describe("Date in a command", () => {
  it("shows cluster time, creates ordinary dates and recognizes dates from elsewhere", () => {
    const outside = new Date()
    const [now, text, isDate] = runAtTime(5_000, () => [
      new Date(),
      Date(),
      outside instanceof Date
    ])
    expect(Object.getPrototypeOf(now)).toBe(Date.prototype)
    expect([now, text, isDate]).toEqual([new Date(5_000), String(new Date(5_000)), true])
  })
})
