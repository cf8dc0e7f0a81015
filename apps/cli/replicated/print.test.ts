import { assert, describe, it } from "vitest"
import {
  formatCsv,
  formatJson,
  formatJsonLines,
  formatTable,
  toRow
} from "../../../apps/cli/replicated/print.ts"
import { Table } from "../../../src/state/Table.ts"

describe("output of quorate state", () => {
  it("quotes CSV fields that contain separators", () => {
    const rows = [{ text: 'a,"b"\n', none: null }]
    assert.strictEqual(formatCsv(["text", "none"], rows), 'text,none\r\n"a,""b""\n",\r\n')
  })

  it("escapes terminal control characters in JSON and in tables", () => {
    const row = { hidden: "\u009b2J\u202e" }
    assert.include(formatJson(row), "\\u009b2J\\u202e")
    assert.deepEqual(JSON.parse(formatJson(row)), row)
    assert.notMatch(formatTable(["hidden"], [row]), /[\u009b\u202e]/)
  })

  it("prints one JSON line per entry, preserving values that JSON cannot represent", () => {
    const value = [2n ** 70n, Number.NaN, -Infinity, Uint8Array.of(1, 2), "a\nb"]
    assert.strictEqual(
      formatJsonLines([
        ["a", value],
        [1, undefined]
      ]),
      `{"key":"a","value":["${2n ** 70n}","NaN","-Infinity","AQI=","a\\nb"]}\n` +
        `{"key":1,"value":null}\n`
    )
  })

  it("prints dates in ISO 8601, and invalid dates as such, in every format", () => {
    const iso = "1970-01-01T00:00:00.000Z"
    const rows = [toRow("a", new Date(0)), toRow("b", new Date(Number.NaN))]
    assert.strictEqual(formatCsv(["value"], rows), `value\r\n${iso}\r\nInvalid Date\r\n`)
    assert.strictEqual(formatTable(["value"], rows), `value\n${iso}\nInvalid Date\n`)
    const table = new Table().set("a", new Date(0)).set("b", [new Date(Number.NaN)])
    assert.strictEqual(formatJson(table), `{"a":"${iso}","b":["Invalid Date"]}`)
  })

  it("keeps a field named key apart from the key of its entry", () => {
    assert.deepEqual(toRow("a", { key: "own" }), { key: "a", key_: "own" })
  })
})
