/**
 * The codec of small and rare messages: hellos, goodbyes and proofs. A table lists the fields of a
 * message in the order of their numbers, from 1 on, each with the value that stands for absence.
 */
import { Reader, Writer } from "../base/binary.ts"

type Value = number | string | Uint8Array | undefined
type Absent<T> = { readonly [Name in keyof T]-?: T[Name] | undefined }

export const TEXT_BYTES_MAX = 512
const BLOCK_BYTES_MAX = 128

export const encodeFields = <T extends object>(absent: Absent<T>, message: T): Uint8Array => {
  const writer = new Writer(256)
  for (const [i, name] of Object.keys(absent).entries()) {
    const value = message[name as keyof T] as Value
    if (value === undefined || value === 0 || (typeof value !== "number" && value.length === 0))
      continue
    writer.reserve(16 + (typeof value === "number" ? 0 : 3 * value.length))
    writer.byte(8 * (i + 1) + (typeof value === "number" ? 0 : 2))
    if (typeof value === "number") writer.uint(value)
    else if (typeof value === "string") writer.text(value)
    else writer.block(value)
  }
  return writer.take()
}

/** `undefined`: `bytes` are malformed. Fields that the table does not list are skipped. */
export const decodeFields = <T extends object>(
  absent: Absent<T>,
  bytes: Uint8Array,
  blockBytesMax = BLOCK_BYTES_MAX
): T | undefined => {
  const reader = new Reader()
  reader.set(bytes, 0, bytes.length)
  const names = Object.keys(absent)
  const message = { ...absent } as Record<string, Value>
  while (reader.hasMore) {
    const tag = reader.tag()
    const name = names[(tag >>> 3) - 1]
    const type = name && typeof message[name]
    if (name === undefined && tag >= 8) reader.skip(tag & 7)
    else if (name === undefined || (tag & 7) !== (type === "number" ? 0 : 2)) reader.fail()
    else if (type === "number") message[name] = reader.uint()
    else if (type === "string") message[name] = reader.text(TEXT_BYTES_MAX)
    else message[name] = reader.copy(reader.blockLength(blockBytesMax))
  }
  return reader.ok ? (message as T) : undefined
}
