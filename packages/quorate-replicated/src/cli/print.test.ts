import { assert, describe, expect, it } from "vitest"
import { encodeState } from "../../../../src/state/stateCodec.ts"
import { Table } from "../../../../src/state/Table.ts"
import { toJson, toJsonLines, toRows, withSpool } from "./exportState.ts"
import { formatCsvLine, formatJson, formatTable, toRow } from "./print.ts"

const toBytes = (value: unknown) => Array.from(encodeState(value), (byte) => Uint8Array.of(byte))
const collect = async (parts: AsyncIterable<string>, seen: Array<string> = []) => {
  for await (const part of parts) seen.push(part)
  return seen.join("")
}

describe("output of quorate-replicated state", () => {
  it("quotes CSV fields that contain separators", () => {
    assert.strictEqual(formatCsvLine(['a,"b"\n', null]), '"a,""b""\n",\r\n')
  })

  it("streams the same JSON that it formats in memory", async () => {
    const table = new Table<unknown>().set("a\u202e", { b: [1, { c: 2n }] }).set("d", undefined)
    const nested = { none: undefined, table, list: [[], {}, undefined, [new Date(0), "$&\n"]] }
    for (const value of [nested, [nested], table, "text", null, {}])
      assert.strictEqual(await collect(toJson(toBytes(value))), `${formatJson(value, 2)}\n`)
  })

  it.each([toJson, toJsonLines])(
    "$name prints nested entries early, and fails if cut off",
    async (format) => {
      const state = { outer: { inner: ["first", "x".repeat(100)] } }
      const seen: Array<string> = []
      await expect(collect(format(toBytes(state).slice(0, -1)), seen)).rejects.toThrow(
        "invalid bytes"
      )
      assert.match(seen.join(""), /"first"$/)
    }
  )

  it.each([
    ["csv", "key,n,late\r\n0,1,\r\n1,100,x\r\n"],
    ["table", "key    n  late\n  0    1\n  1  100  x\n"]
  ] as const)("derives the %s columns from all entries", async (format, expected) => {
    const pieces = toBytes([{ n: 1 }, { n: 100, late: "x" }])
    assert.strictEqual(await collect(withSpool(pieces, (read) => toRows(read, format))), expected)
  })

  it("escapes terminal control characters in JSON and in tables", () => {
    const row = { hidden: "\u009b2J\u202e" }
    assert.include(formatJson(row), "\\u009b2J\\u202e")
    assert.deepEqual(JSON.parse(formatJson(row)), row)
    assert.notMatch(formatTable(["hidden"], [row]), /[\u009b\u202e]/)
  })

  it("prints one JSON line per entry, preserving values that JSON cannot represent", async () => {
    const value = [2n ** 70n, Number.NaN, -Infinity, Uint8Array.of(1, 2), "a\nb"]
    assert.strictEqual(
      await collect(toJsonLines(toBytes([value, undefined]))),
      `{"key":0,"value":["${2n ** 70n}","NaN","-Infinity","AQI=","a\\nb"]}\n` +
        `{"key":1,"value":null}\n`
    )
  })

  it("prints dates in ISO 8601, and invalid dates as such, in every format", () => {
    const iso = "1970-01-01T00:00:00.000Z"
    const rows = [toRow("a", new Date(0)), toRow("b", new Date(Number.NaN))]
    assert.strictEqual(formatCsvLine(rows.map(({ value }) => value)), `${iso},Invalid Date\r\n`)
    assert.strictEqual(formatTable(["value"], rows), `value\n${iso}\nInvalid Date\n`)
    const table = new Table().set("a", new Date(0)).set("b", [new Date(Number.NaN)])
    assert.strictEqual(formatJson(table), `{"a":"${iso}","b":["Invalid Date"]}`)
  })

  it("keeps a field named key apart from the key of its entry", () => {
    assert.deepEqual(toRow("a", { key: "own" }), { key: "a", key_: "own" })
  })
})
