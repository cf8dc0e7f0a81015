/**
 * Decodes untrusted bytes with a generated protobuf schema, more strictly than protobuf-es does. It
 * serves the infrequent messages that open and close connections.
 */
import { type DescMessage, fromBinary, type MessageShape, ScalarType } from "@bufbuild/protobuf"
import { Reader } from "../base/binary.ts"

/**
 * Returns `undefined` for malformed input, and never throws. In the result, 64-bit fields are safe
 * integers, and bytes fields are views of `bytes`.
 */
export const decodeStrict = <Schema extends DescMessage>(
  schema: Schema,
  bytes: Uint8Array
): MessageShape<Schema> | undefined => {
  if (!hasValidFields(schema, bytes)) return undefined
  try {
    return fromBinary(schema, bytes, { readUnknownFields: false })
  } catch {
    return undefined
  }
}

const VARINT = 0
const LENGTH_DELIMITED = 2

/**
 * Returns true if every known field has the wire type that its schema declares, and every integer
 * is in range. `fromBinary` checks neither: it would misread the field or truncate the integer.
 */
const hasValidFields = (schema: DescMessage, bytes: Uint8Array): boolean => {
  const reader = new Reader()
  reader.set(bytes, 0, bytes.length)
  while (reader.hasMore) {
    const tag = reader.tag()
    const wireType = tag & 7
    const field = schema.fields.find(({ number }) => number === tag >>> 3)
    const isLengthDelimited =
      field?.fieldKind === "list" ||
      field?.scalar === ScalarType.BYTES ||
      field?.scalar === ScalarType.STRING
    if (field !== undefined && wireType !== (isLengthDelimited ? LENGTH_DELIMITED : VARINT))
      return false
    if (field?.fieldKind === "list") skipPackedUint32(reader)
    else if (field === undefined || isLengthDelimited) reader.skip(wireType)
    else if (field.scalar === ScalarType.UINT64) reader.uint()
    else reader.uint32()
  }
  return reader.ok
}

const skipPackedUint32 = (reader: Reader): void => {
  const length = reader.blockLength(reader.end)
  const end = reader.at + length
  while (reader.at < end) reader.uint32()
  if (reader.at > end) reader.fail()
}
