/** Requests that only a malicious client would send. */
import { describe, expect, it } from "vitest"
import { PACKED_SIZE_MIN, Table } from "../../../src/state/Table.ts"
import { FakeConsensus } from "../test/support/fakeConsensus.ts"
import { command, replicated } from "./index.ts"

describe("a large table in a command's input", () => {
  const store = (state: { value: unknown }, input: unknown) => void (state.value = input)
  const anything = { "~standard": { validate: (value: unknown) => ({ value }) } }
  const service = replicated({
    name: "store",
    state: () => ({ value: null as unknown }),
    commands: { store, storeChecked: command(anything, store) }
  })
  const makeTable = (first: unknown): Table<unknown> => {
    const table = new Table<unknown>()
    for (let i = 0; i < PACKED_SIZE_MIN; i++) table.set(`${i}`, i === 0 ? first : null)
    return table
  }
  const nest = (depth: number): unknown => (depth === 0 ? null : [nest(depth - 1)])

  it.each([
    ["store", "a map", new Map()],
    ["storeChecked", "a map", new Map()],
    ["store", "a value that would be too deep to decode", nest(126)]
  ])("cannot make %s write %s", async (name, _, value) => {
    const group = new FakeConsensus(service)
    const stored = group.call(1, name, makeTable(value))
    await expect(stored).rejects.toThrow(
      /^state\.value\.0 is (an instance of Map|more than 100 levels)/
    )
    await group.call(1, name, makeTable("valid"))
    group.restart(2)
    expect(group.replica(2).instance.state.value).toMatchObject({ size: PACKED_SIZE_MIN })
  })
})
