/**
 * Deterministic encoding of protobuf maps. Protobuf writes map entries in insertion order, but
 * Quorate compares, hashes and signs the bytes of messages, so equal messages must encode equally.
 *
 * Sorting works on the encoded bytes. It therefore also covers `google.protobuf.Struct`, which
 * generated code represents as JSON, and it never modifies the caller's message.
 */
import type { DescMessage } from "@bufbuild/protobuf"
import { BinaryReader, WireType } from "@bufbuild/protobuf/wire"
import { concatAll } from "../base/bytes.ts"

/** Whether a message of this type can contain a map, at any depth. */
export const hasMap = (schema: DescMessage, seen = new Set<DescMessage>()): boolean => {
  if (seen.has(schema)) return false
  seen.add(schema)
  return schema.fields.some(
    ({ fieldKind, message }) => fieldKind === "map" || (message && hasMap(message, seen))
  )
}

/** Sorts every map's entries in place. `bytes` must be the output of `toBinary`. */
export const sortMaps = (schema: DescMessage, bytes: Uint8Array): Uint8Array => {
  const reader = new BinaryReader(bytes)
  // The encoder writes the entries of one map consecutively.
  const maps = new Map<number, { readonly start: number; readonly entries: Array<Uint8Array> }>()
  while (reader.pos < reader.len) {
    const start = reader.pos
    const [number, wireType] = reader.tag()
    if (wireType === WireType.EndGroup) break
    const value =
      wireType === WireType.LengthDelimited ? reader.bytes() : reader.skip(wireType, number)
    const { fieldKind, message } = schema.fields.find((field) => field.number === number) ?? {}
    if (message !== undefined) sortMaps(message, fieldKind === "map" ? getEntryValue(value) : value)
    if (fieldKind !== "map") continue
    if (!maps.has(number)) maps.set(number, { start, entries: [] })
    maps.get(number)!.entries.push(bytes.subarray(start, reader.pos))
  }
  for (const { start, entries } of maps.values())
    bytes.set(concatAll(entries.sort(compareBytes)), start)
  return bytes
}

/** Returns the encoded message that follows the key of a map entry. */
const getEntryValue = (entry: Uint8Array): Uint8Array => {
  const reader = new BinaryReader(entry)
  reader.skip(reader.tag()[1])
  reader.tag()
  return reader.bytes()
}

const compareBytes = (a: Uint8Array, b: Uint8Array): number => {
  if (a.length !== b.length) return a.length - b.length
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return a[i]! - b[i]!
  return 0
}
