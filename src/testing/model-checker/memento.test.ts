import { expect, it } from "vitest"
import { Table } from "../../state/Table.ts"
import { MementoStore } from "./memento.ts"

it.each([0, 1, 500])("restores a table of %i entries, whose fields are private", (size) => {
  const table = new Table<number>()
  for (let i = 0; i < size; i++) table.set(`${i}`, i)
  const entries = [...table.entries()]
  const store = new MementoStore({ table }, new Set())
  const before = store.capture()
  table.set("new", 1).delete("0")
  store.capture()
  store.restore(before)
  expect([table.size, [...table.entries()]]).toEqual([size, entries])
})
