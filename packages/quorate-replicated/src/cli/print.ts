/** Formats the values and rows of `quorate-replicated state` as a table, CSV or JSON. */

import { formatIsoDate, formatValue } from "../internal/cli.ts"
import { isRecord } from "../state/patches.ts"

export type Row = Readonly<Record<string, unknown>>

/** Returns the row for an entry. A field that is named `key` becomes the column `key_`. */
export const toRow = (key: string | number, value: unknown): Row => {
  if (!isRecord(value)) return { key, value }
  if (!Object.hasOwn(value, "key")) return { key, ...value }
  const { key: keyField, ...fields } = value
  return { key, key_: keyField, ...fields }
}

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

const CELL_CHARS_MAX = 40

const formatCell = (value: unknown): string => {
  if (value === undefined || value === null) return ""
  if (value instanceof Date) return formatIsoDate(value)
  const text = typeof value === "string" ? escapeControls(formatValue(value)) : formatJson(value)
  return text.length > CELL_CHARS_MAX ? `${text.slice(0, CELL_CHARS_MAX - 1)}…` : text
}

/** Aligns the columns of the rows that it has seen. Numeric columns are aligned to the right. */
export class TableLayout {
  readonly columns: Array<string> = []
  private readonly formats = new Map<string, { width: number; isNumeric: boolean }>()

  add(row: Row): void {
    for (const [column, value] of Object.entries(row)) {
      if (!this.formats.has(column)) {
        this.columns.push(column)
        this.formats.set(column, { width: formatCell(column).length, isNumeric: true })
      }
      const format = this.formats.get(column)!
      if (format.width < CELL_CHARS_MAX)
        format.width = Math.max(format.width, formatCell(value).length)
      format.isNumeric &&= typeof (value ?? 0) === "number"
    }
  }

  /** @param values one value per column */
  readonly formatLine = (values: ReadonlyArray<unknown>): string => {
    const cells = values.map((value, at) => {
      const { width, isNumeric } = this.formats.get(this.columns[at]!)!
      return isNumeric ? formatCell(value).padStart(width) : formatCell(value).padEnd(width)
    })
    return `${cells.join("  ").trimEnd()}\n`
  }
}

export const formatTable = (columns: ReadonlyArray<string>, rows: ReadonlyArray<Row>): string => {
  const layout = new TableLayout()
  layout.add(Object.fromEntries(columns.map((column) => [column, undefined])))
  for (const row of rows) layout.add(row)
  const lines = [columns, ...rows.map((row) => columns.map((column) => row[column]))]
  return lines.map(layout.formatLine).join("")
}

/** @source RFC 4180 */
export const formatCsvLine = (values: ReadonlyArray<unknown>): string => {
  const field = (value: unknown): string => {
    if (value instanceof Date) return formatIsoDate(value)
    const text = typeof value === "string" ? value : formatJson(value ?? "").replace(/^""$/, "")
    return /[",\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text
  }
  return `${values.map(field).join()}\r\n`
}
