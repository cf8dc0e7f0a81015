import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { RingMap } from "./ringMap.ts"

/** Checks the table against a reference Map, whose entries are compared in key order. */
const expectSame = (table: RingMap<string>, model: ReadonlyMap<number, string>): void => {
  const sorted = [...model].sort(([a], [b]) => a - b)
  expect(table.size).toBe(model.size)
  expect(table.values()).toEqual(sorted.map(([, value]) => value))
  for (const [key, value] of sorted) {
    expect(table.get(key)).toBe(value)
    expect(table.has(key)).toBe(true)
  }
}

const withModel = (ringMax: number) => {
  const table = new RingMap<string>(ringMax)
  const model = new Map<number, string>()
  return {
    table,
    model,
    set: (key: number, value: string) => {
      table.set(key, value)
      model.set(key, value)
    },
    delete: (key: number) => {
      table.delete(key)
      model.delete(key)
    }
  }
}

describe("RingMap", () => {
  it("behaves like a Map for arbitrary keys", async () => {
    const key = fc.oneof(fc.nat(40), fc.nat(3000), fc.constantFrom(2 ** 32, 2 ** 52, 2 ** 52 + 16))
    const step = fc.record({ key, remove: fc.boolean() })
    await fc.assert(
      fc.property(fc.constantFrom(1, 16, 20, 64), fc.array(step), (ringMax, steps) => {
        const both = withModel(ringMax)
        for (const [i, { key, remove }] of steps.entries()) {
          if (remove) both.delete(key)
          else both.set(key, `${i}`)
          expect(both.table.has(key)).toBe(!remove)
        }
        expectSame(both.table, both.model)
      })
    )
  })

  it("keeps an old entry while newer keys are added and deleted", () => {
    const both = withModel(64)
    both.set(1, "late")
    for (let key = 2; key < 10_000; key++) {
      both.set(key, `${key}`)
      if (key > 40) both.delete(key - 39)
    }
    expectSame(both.table, both.model)
    both.set(1, "later")
    both.delete(2)
    expectSame(both.table, both.model)
    both.delete(1)
    expect(both.table.get(1)).toBeUndefined()
    expect(both.table.size).toBe(both.model.size)
  })
})
