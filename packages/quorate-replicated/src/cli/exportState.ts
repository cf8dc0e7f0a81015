/** Converts an encoded state to text while it arrives, so that it never has to fit in memory. */
import { randomUUID } from "node:crypto"
import { open, rm } from "node:fs/promises"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { CommandError, formatSystemError, type StateToken, TokenDecoder } from "../internal/cli.ts"
import { formatCsvLine, formatJson, type Row, TableLayout, toRow } from "./print.ts"

type Pieces = AsyncIterable<Uint8Array> | Iterable<Uint8Array>
type Text = AsyncGenerator<string, void>

async function* decodeTokens(pieces: Pieces, depthMax?: number) {
  const decoder = new TokenDecoder(depthMax)
  for await (const piece of pieces) yield decoder.push(piece)
  yield decoder.end()
}

/** Formats tokens as `formatJson` would format the value that they describe. */
class JsonWriter {
  private readonly indent: number
  private readonly enclosing: Array<{ readonly end: string; isEmpty: boolean }> = []

  constructor(indent: number) {
    this.indent = indent
  }

  get depth(): number {
    return this.enclosing.length
  }

  format(token: StateToken): string {
    if (token.kind === "end") {
      const { end, isEmpty } = this.enclosing.pop()!
      return isEmpty ? end : this.newline + end
    }
    const parent = this.enclosing.at(-1)
    const isField = parent?.end === "}"
    if (isField && token.kind === "value" && token.value === undefined) return ""
    let text = parent === undefined ? "" : (parent.isEmpty ? "" : ",") + this.newline
    if (parent !== undefined) parent.isEmpty = false
    if (isField) text += formatJson(token.key) + (this.indent > 0 ? ": " : ":")
    if (token.kind === "value")
      return text + formatJson(token.value, this.indent).replaceAll("\n", this.newline)
    this.enclosing.push({ end: token.isArray ? "]" : "}", isEmpty: true })
    return text + (token.isArray ? "[" : "{")
  }

  private get newline(): string {
    return this.indent > 0 ? `\n${" ".repeat(this.indent * this.depth)}` : ""
  }
}

export async function* toJson(pieces: Pieces): Text {
  const writer = new JsonWriter(2)
  for await (const tokens of decodeTokens(pieces))
    yield tokens.map((token) => writer.format(token)).join("")
  yield "\n"
}

/** Formats a collection as JSON Lines. Every line has the same two fields, whatever its value. */
export async function* toJsonLines(pieces: Pieces): Text {
  const writer = new JsonWriter(0)
  const format = (token: StateToken): string => {
    let text = ""
    if (writer.depth === 0) {
      // The start and the end of the collection itself are not printed.
      if (token.kind === "end" || token.key === undefined) return ""
      text = `{"key":${formatJson(token.key)},"value":`
    }
    text += writer.format(token)
    return writer.depth === 0 ? `${text}}\n` : text
  }
  for await (const tokens of decodeTokens(pieces)) yield tokens.map(format).join("")
}

async function* decodeRows(pieces: Pieces): AsyncGenerator<ReadonlyArray<Row>, void> {
  for await (const tokens of decodeTokens(pieces, 1))
    yield tokens.flatMap((token) =>
      token.kind === "value" ? [toRow(token.key!, token.value)] : []
    )
}

/** Formats a collection in two passes, because any entry can add a column or widen one. */
export async function* toRows(read: () => Pieces, format: "csv" | "table"): Text {
  const layout = new TableLayout()
  for await (const rows of decodeRows(read())) for (const row of rows) layout.add(row)
  const { columns } = layout
  const formatLine = format === "csv" ? formatCsvLine : layout.formatLine
  yield formatLine(columns)
  for await (const rows of decodeRows(read()))
    yield rows.map((row) => formatLine(columns.map((column) => row[column]))).join("")
}

/**
 * Saves the pieces to a temporary file, from which `format` can read them repeatedly. The file is
 * unlinked at once, so that not even a killed process leaves a copy of the state behind.
 */
export async function* withSpool(pieces: Pieces, format: (read: () => Pieces) => Text): Text {
  const path = join(tmpdir(), `quorate-${randomUUID()}`)
  const fail = (error: unknown): never => {
    const hint = "set TMPDIR to another directory, or use --jsonl"
    throw new CommandError(`failed to write ${path}: ${formatSystemError(error)}; ${hint}`)
  }
  const file = await open(path, "wx+", 0o600).catch(fail)
  try {
    await rm(path).catch(fail)
    for await (const piece of pieces) await file.appendFile(piece).catch(fail)
    yield* format(() => file.createReadStream({ start: 0, autoClose: false }))
  } finally {
    await file.close()
  }
}
