/** Formats the output of `quorate state` as a table, CSV, JSON or JSON Lines. */

import { formatIsoDate } from "../../../src/base/dates.ts"
import { formatValue } from "../../../src/platform-node/CommandLine.ts"
import type { CollectionEntry } from "../../../src/state/stateCodec.ts"
import { isRecord } from "../../replicated/state/patches.ts"

type Row = Readonly<Record<string, unknown>>

/** Returns the row for an entry. A field that is named `key` becomes the column `key_`. */
export const toRow = (key: string | number, value: unknown): Row => {
  if (!isRecord(value)) return { key, value }
  if (!Object.hasOwn(value, "key")) return { key, ...value }
  const { key: keyField, ...fields } = value
  return { key, key_: keyField, ...fields }
}

export const getColumns = (rows: ReadonlyArray<Row>): ReadonlyArray<string> => [
  ...new Set(rows.flatMap((row) => Object.keys(row)))
]

/** These characters are escaped, because user data could otherwise control the terminal. */
const CONTROL_CHARS = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_C}\uFEFF]/gu
const escapeControls = (text: string): string =>
  text.replaceAll(CONTROL_CHARS, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`)

/** Formats plain data as JSON, with bytes as base64, and dates, bigints and NaN as strings. */
export const formatJson = (value: unknown, indent = 0): string => {
  function replacer(this: Row, key: string, part: unknown) {
    // `part` is the result of `toJSON`, which is null for an invalid date.
    if (this[key] instanceof Date) return formatIsoDate(this[key])
    if (part instanceof Uint8Array) return Buffer.from(part).toString("base64")
    if (typeof part === "bigint") return String(part)
    if (typeof part === "number" && !Number.isFinite(part)) return String(part)
    return part
  }
  // `JSON.stringify` escapes newlines in strings, so the remaining newlines are formatting.
  return (JSON.stringify(value, replacer, indent) ?? "null")
    .split("\n")
    .map(escapeControls)
    .join("\n")
}

/** Formats entries as JSON Lines. Every line has the same two fields, whatever its value is. */
export const formatJsonLines = (entries: ReadonlyArray<CollectionEntry>): string =>
  entries.map(([key, value = null]) => `${formatJson({ key, value })}\n`).join("")

const CELL_CHARS_MAX = 40

const formatCell = (value: unknown): string => {
  if (value === undefined || value === null) return ""
  if (value instanceof Date) return formatIsoDate(value)
  const text = typeof value === "string" ? escapeControls(formatValue(value)) : formatJson(value)
  return text.length > CELL_CHARS_MAX ? `${text.slice(0, CELL_CHARS_MAX - 1)}…` : text
}

/** Formats rows as aligned columns. Numeric columns are aligned to the right. */
export const formatTable = (columns: ReadonlyArray<string>, rows: ReadonlyArray<Row>): string => {
  const lines = [columns, ...rows.map((row) => columns.map((column) => row[column]))]
  const cells = lines.map((line) => line.map(formatCell))
  const widths = columns.map((_, at) =>
    cells.reduce((width, line) => Math.max(width, line[at]!.length), 0)
  )
  const isNumber = (value: unknown) => typeof (value ?? 0) === "number"
  const areNumbers = columns.map((column) => rows.every((row) => isNumber(row[column])))
  const padded = (cell: string, at: number): string =>
    areNumbers[at] ? cell.padStart(widths[at]!) : cell.padEnd(widths[at]!)
  return cells.map((line) => `${line.map(padded).join("  ").trimEnd()}\n`).join("")
}

/** @source RFC 4180 */
export const formatCsv = (columns: ReadonlyArray<string>, rows: ReadonlyArray<Row>): string => {
  const field = (value: unknown): string => {
    if (value instanceof Date) return formatIsoDate(value)
    const text = typeof value === "string" ? value : formatJson(value ?? "").replace(/^""$/, "")
    return /[",\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text
  }
  const lines = [columns, ...rows.map((row) => columns.map((column) => row[column]))]
  return lines.map((line) => `${line.map(field).join()}\r\n`).join("")
}
