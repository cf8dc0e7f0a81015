import { runInNewContext, runInThisContext } from "node:vm"
import { describe, expect, it } from "vitest"
import { isDate, isError, isPlainObject, isThenable } from "./realm.ts"

const CHECKS = { isDate, isError, isPlainObject, isThenable }

describe.each([
  ["this realm", runInThisContext],
  ["another realm", runInNewContext]
])("a value from %s", (_, evaluate) => {
  it.each([
    ["new Date(0)", ["isDate"]],
    ["new RangeError()", ["isError"]],
    ["Promise.resolve()", ["isThenable"]],
    ["({ then: 1, message: '' })", ["isPlainObject"]],
    ["Object.create(null)", ["isPlainObject"]],
    ["Object.create(Object.create(null))", []],
    ["new (class {})()", []],
    ["[]", []],
    ["null", []]
  ])("%s passes only %j", (source, expected) => {
    const value: unknown = evaluate(source)
    const passed = Object.entries(CHECKS).filter(([, check]) => check(value))
    expect(passed.map(([name]) => name)).toEqual(expected)
  })
})
