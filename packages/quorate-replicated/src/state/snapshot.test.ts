import { format, inspect } from "node:util"
import { describe, expect, it } from "vitest"
import { encodeState } from "../../../../src/state/stateCodec.ts"
import { Table } from "../../../../src/state/Table.ts"
import { freeze, runOnDraft } from "./draft.ts"
import { snapshot } from "./snapshot.ts"

const makeState = () => ({
  owners: { A1: "ann" } as Record<string, string>,
  log: [{ at: new Date(0) }],
  photo: Uint8Array.of(1),
  jobs: new Table<object>().set("a", { tries: 1 })
})
const before = freeze(makeState())

describe("snapshot", () => {
  it("returns a plain copy that outlives the command and ignores later writes", () => {
    const expected = makeState()
    expected.jobs.set("b", { A1: "ann" })
    let copy = before
    const { state } = runOnDraft(before, (draft) => {
      draft.jobs.set("b", draft.owners)
      copy = snapshot(draft)
      draft.owners["A1"] = "bob"
      draft.log[0]!.at.setTime(1)
      draft.photo[0] = 2
      draft.jobs.delete("a")
    })
    expect(encodeState(copy)).toEqual(encodeState(expected))
    expect(copy.owners).toStrictEqual({ A1: "ann" })
    copy.jobs.set("c", {})
    expect([state.jobs.size, before.jobs.size]).toEqual([1, 1])
  })

  it("returns a writable copy of a frozen state, and a value that a command can store", () => {
    const copy = snapshot(before)
    copy.log[0]!.at.setTime(1)
    copy.jobs.delete("a")
    expect(encodeState(before)).toEqual(encodeState(makeState()))
    const { state } = runOnDraft(before, (draft) => void Object.assign(draft, snapshot(draft)))
    expect(encodeState(state)).toEqual(encodeState(before))
    expect(Object.keys(state.jobs)).toEqual(Object.keys(before.jobs))
  })
})

describe("console.log", () => {
  const OPTIONS = { breakLength: Infinity, compact: true }

  it("prints a draft with the command's changes, and changes nothing", () => {
    const { result } = runOnDraft(before, (draft) => {
      draft.owners["B2"] = "bob"
      return [format(draft.owners), inspect(draft, OPTIONS), inspect(draft, { depth: 0 })]
    })
    const plain = { ...makeState(), owners: { A1: "ann", B2: "bob" } }
    expect(result).toEqual([
      format(plain.owners),
      inspect(plain, OPTIONS),
      inspect(plain, { depth: 0 })
    ])
    expect(result[1]).toContain("jobs: Table(1) { 'a' => { tries: 1 } }")
    expect(runOnDraft(before, (draft) => format(draft)).state).toBe(before)
  })

  it("prints a draft whose command has returned without throwing", () => {
    let kept: unknown
    runOnDraft(before, (draft) => void (kept = draft))
    expect(format(kept)).toBe("[expired draft: see snapshot()]")
  })

  it("prints an object with many fields, in a command and outside", () => {
    const plain = { many: Object.fromEntries(Array.from({ length: 70 }, (_, i) => [`k${i}`, i])) }
    const state = freeze(plain)
    expect(format(state)).toBe(format(plain))
    expect(runOnDraft(state, (draft) => format(draft)).result).toBe(format(plain))
    expect(runOnDraft(state, (draft) => Reflect.ownKeys(draft)).result).toEqual(["many"])
  })

  it("prints only the first entries of a table, whereas JSON has all of them", () => {
    const table = new Table<number>().set("a", 1).set("b", 2).set("c", 3)
    expect(format(table)).toBe("Table(3) { 'a' => 1, 'b' => 2, 'c' => 3 }")
    expect(inspect(table, { maxArrayLength: 1 })).toMatch(
      /^Table\(3\) { 'a' => 1, +\.\.\. 2 more }$/
    )
    expect(JSON.stringify({ table })).toBe('{"table":{"a":1,"b":2,"c":3}}')
  })
})
