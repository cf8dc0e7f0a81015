/**
 * Finds the parts of an encoded message that a replica cannot interpret. Protobuf decoders skip
 * unknown fields and pass unknown enum values through, so replicas that were built from different
 * versions of a `.proto` file would execute the same bytes differently.
 *
 * Every field and enum value has a *field ID*, a hash of its type's name and its number. Replicas
 * exchange these IDs to learn what their peers can interpret.
 *
 * The same scan measures and limits what a message would decode to.
 *
 * Invariant: the result depends only on the arguments.
 */

import { type DescEnum, type DescField, type DescMessage, ScalarType } from "@bufbuild/protobuf"
import { WireType } from "@bufbuild/protobuf/wire"
import { Reader } from "../base/binary.ts"
import { encodeAscii, NO_BYTES } from "../base/bytes.ts"
import { crc32 } from "../base/crc32.ts"
import { getErrorMessage } from "../base/errorMessage.ts"
import { DECODING_LIMITS } from "../base/limits.ts"

/**
 * Returns an ID for every field and enum value that a message of this type can contain. Nodes
 * exchange the IDs of the operation type to learn what their peers can interpret.
 */
export const listFieldIds = (schema: DescMessage): Array<number> => {
  const types = new Set<DescMessage | DescEnum>([schema])
  const ids: Array<number> = []
  for (const type of types) {
    for (const { number } of type.kind === "enum" ? type.values : type.fields)
      ids.push(getFieldId(type, number))
    for (const field of type.kind === "enum" ? [] : type.fields) {
      const nested = field.message ?? field.enum
      if (nested !== undefined) types.add(nested)
    }
  }
  return ids
}

const fieldIds = new WeakMap<DescMessage | DescEnum, Map<number, number>>()

/** Caches the IDs, because a client looks up every field of every write. */
const getFieldId = (type: DescMessage | DescEnum, number: number): number => {
  let ids = fieldIds.get(type)
  if (ids === undefined) fieldIds.set(type, (ids = new Map()))
  let id = ids.get(number)
  if (id === undefined) {
    const name = encodeAscii(`${type.typeName} ${number}`)
    ids.set(number, (id = crc32(name, 0, name.length) >>> 0))
  }
  return id
}

type FieldIds = Pick<ReadonlySet<number>, "has">

/**
 * Describes the first field or enum value in `bytes` that the schema does not define, at any depth,
 * or the reason why the bytes are malformed. Returns `undefined` if everything is known.
 *
 * @param excluded field IDs to treat as unknown, because another replica lacks them
 */
export const findUnknown = (
  schema: DescMessage,
  bytes: Uint8Array,
  excluded?: FieldIds
): string | undefined => {
  try {
    scanner.scan(schema, bytes, excluded)
    return undefined
  } catch (error) {
    return error instanceof UnknownFieldError
      ? error.message
      : `malformed bytes (${getErrorMessage(error)})`
  }
}

/**
 * Estimates the memory of a message's lists, maps and nested messages, without decoding it.
 * @returns a size in bytes
 * @throws Error if the message exceeds {@link DECODING_LIMITS}, or is malformed
 */
export const measureElements = (schema: DescMessage, bytes: Uint8Array): number =>
  scanner.scan(schema, bytes, "skip")

/**
 * Like {@link measureElements}, but for JSON. It counts every value, because any of them may decode
 * to a message. Ordinary fields therefore count too, so the limit is twice as high.
 * @throws Error if the text has too many values, or is malformed
 */
export const checkJsonElements = (json: Uint8Array): void => {
  let values = 0
  const count = (more: number): void => {
    values += more
    if (values > 2 * ELEMENTS_MAX) throw new RangeError(`more than ${2 * ELEMENTS_MAX} JSON values`)
  }
  for (let [at, isInString] = [0, false]; at < json.length; at++) {
    const char = String.fromCharCode(json[at]!)
    if (char === "\\") at++
    else if (char === '"') isInString = !isInString
    else if (!isInString && (char === "," || char === "[" || char === "{")) count(1)
  }
  for (const pending = [JSON.parse(new TextDecoder().decode(json))]; pending.length > 0;) {
    const value = pending.pop()
    if (typeof value !== "object" || value === null) continue
    let highest = 0
    for (const [key, child] of Object.entries(value)) {
      const bytes = getGapBytes(highest, Number(key))
      if (bytes > 0) highest = Number(key)
      count(2 * Math.floor(bytes / OBJECT_BYTES))
      pending.push(child)
    }
  }
}

/** Returns false if the type itself bounds the number of elements in a message. */
export const hasElements = (schema: DescMessage, within: Array<DescMessage> = []): boolean =>
  within.includes(schema) ||
  schema.proto.extensionRange.length > 0 ||
  schema.fields.some(
    ({ fieldKind, message }) =>
      fieldKind === "list" ||
      fieldKind === "map" ||
      (message !== undefined && hasElements(message, [...within, schema]))
  )

const { elementsMax: ELEMENTS_MAX, keyBytesMax: KEY_BYTES_MAX } = DECODING_LIMITS
/** The memory of a decoded object, string or byte array without its content, and of a number. */
const OBJECT_BYTES = 128
const NUMBER_BYTES = 16
/** The memory that each field of its type adds to a nested message, even if it is not set. */
const FIELD_BYTES = 16
/**
 * V8 stores an object's integer keys in an array, which grows by half and may skip up to 1,024
 * slots of 8 bytes. It uses a hash table instead after a larger gap, or for a large sparse array.
 */
const SLOT_BYTES = 12
const GAP_MAX = 1_024
const SPARSE_SLOTS_MAX = 8_192

/** Returns the memory by which an integer key extends a map whose highest such key is `highest`. */
const getGapBytes = (highest: number, index: number): number =>
  index > highest && index <= Math.min(1.5 * highest + GAP_MAX + 16, SPARSE_SLOTS_MAX)
    ? SLOT_BYTES * (index - highest)
    : 0

class UnknownFieldError extends Error {}

/** A callback for `find` would allocate a closure for every field of every operation. */
const findField = ({ fields }: DescMessage, number: number): DescField | undefined => {
  for (const field of fields) if (field.number === number) return field
  return undefined
}

/** The same limit as in `@bufbuild/protobuf`. */
const DEPTH_MAX = 100

class Scanner {
  private readonly reader = new Reader()
  private skipsUnknown = false
  private excluded: FieldIds | undefined
  private elements = 0
  private elementBytes = 0

  /**
   * Returns the estimated memory of the message's elements.
   * @param unknown further field IDs to treat as unknown, or "skip" to accept unknown fields
   */
  scan(schema: DescMessage, bytes: Uint8Array, unknown: FieldIds | "skip" | undefined) {
    this.reader.set(bytes, 0, bytes.length)
    this.skipsUnknown = unknown === "skip"
    this.excluded = unknown === "skip" ? undefined : unknown
    this.elements = this.elementBytes = 0
    try {
      this.message(schema, bytes.length, 1)
      return this.elementBytes
    } finally {
      this.reader.bytes = NO_BYTES
    }
  }

  private countElement(bytes: number, elements = 1): void {
    this.elementBytes += bytes
    this.elements += elements
    if (this.elements <= ELEMENTS_MAX) return
    throw new RangeError(`more than ${ELEMENTS_MAX} elements`)
  }

  /** Scans up to `end`, or up to the end-group tag of a message with delimited encoding. */
  private message(schema: DescMessage, end: number | "group", depth: number): void {
    if (depth > DEPTH_MAX) throw new RangeError(`more than ${DEPTH_MAX} levels of nesting`)
    let highestIndexes: Map<DescField, number> | undefined
    let singularsLeft = schema.fields.length
    while (end === "group" || this.isBefore(end)) {
      const { number, wireType } = this.tag()
      if (end === "group" && wireType === WireType.EndGroup) return
      const field = findField(schema, number)
      // Unknown and repeated singular fields need no memory, but take as long as elements.
      const isSingular = field?.fieldKind !== "list" && field?.fieldKind !== "map"
      if (isSingular && --singularsLeft < 0) this.countElement(0)
      // The exception is an extension, which the decoded message keeps.
      if (field === undefined && schema.proto.extensionRange.length > 0)
        this.elementBytes += 2 * OBJECT_BYTES
      if (field === undefined && this.skipsUnknown) this.reader.skip(wireType)
      else if (field === undefined || this.excluded?.has(getFieldId(schema, number)))
        throw new UnknownFieldError(`unknown field ${number} in ${schema.typeName}`)
      else if (field.fieldKind === "map") {
        const index = this.mapEntry(field, wireType, depth)
        const bytes = getGapBytes(highestIndexes?.get(field) ?? 0, index)
        if (bytes === 0) continue
        highestIndexes ??= new Map()
        highestIndexes.set(field, index)
        this.countElement(bytes, Math.floor(bytes / OBJECT_BYTES))
      } else if (isPacked(field, wireType)) this.packed(field, depth)
      else this.value(field, wireType, depth)
    }
  }

  /** Returns the entry's key as an array index, or a negative number if it is not one. */
  private mapEntry(field: DescField & { fieldKind: "map" }, wireType: WireType, depth: number) {
    expectWireType(field, wireType, WireType.LengthDelimited)
    this.countElement(OBJECT_BYTES)
    let index = -1
    for (let end = this.blockEnd(), fields = 0; this.isBefore(end);) {
      if (++fields > 2) this.countElement(0)
      const { number, wireType: inner } = this.tag()
      if (number === 1)
        index = this.mapKey(expectWireType(field, inner, getScalarWireType(field.mapKey)))
      else if (number === 2) this.value(field, inner, depth)
      else throw new RangeError(`unknown field ${number} in a map`)
    }
    const isZigzag = field.mapKey === ScalarType.SINT32 || field.mapKey === ScalarType.SINT64
    return isZigzag ? index >> 1 : index
  }

  private mapKey(wireType: WireType): number {
    const { reader } = this
    if (wireType === WireType.Varint) return this.int32()
    if (wireType !== WireType.LengthDelimited) {
      const low = reader.fixed32()
      if (wireType === WireType.Bit64) reader.fixed32()
      return low
    }
    const key = reader.view(reader.blockLength(reader.end))
    if (key.length > KEY_BYTES_MAX)
      throw new RangeError(`map key of ${key.length} bytes (limit: ${KEY_BYTES_MAX})`)
    const isIndex = key.length <= 4 && key.every((byte) => byte >= 0x30 && byte <= 0x39)
    return isIndex ? Number(String.fromCharCode(...key)) : -1
  }

  private packed(field: DescField, depth: number): void {
    const { reader } = this
    const end = this.blockEnd()
    const wireType = getWireType(field)
    if (!this.isBefore(end)) this.countElement(0)
    // An attacker can send a number per byte, and `value` takes twice as long as decoding one.
    if (field.enum === undefined || this.skipsUnknown) {
      let count = 0
      for (; reader.ok && reader.at < end; count++) reader.skip(wireType)
      if (wireType === WireType.Varint) this.countElement(NUMBER_BYTES * count, count)
    }
    while (this.isBefore(end)) this.value(field, wireType, depth)
  }

  private value(field: DescField, wireType: WireType, depth: number): void {
    expectWireType(field, wireType, getWireType(field))
    // A fixed-width number decodes to only a few times its size.
    const isFixed = wireType === WireType.Bit32 || wireType === WireType.Bit64
    if (field.message !== undefined || (field.fieldKind === "list" && !isFixed))
      this.countElement(wireType === WireType.Varint ? NUMBER_BYTES : OBJECT_BYTES)
    else if (wireType === WireType.LengthDelimited && depth > 1) this.elementBytes += OBJECT_BYTES
    if (field.message !== undefined) {
      this.elementBytes += FIELD_BYTES * field.message.fields.length
      const end = wireType === WireType.StartGroup ? "group" : this.blockEnd()
      this.message(field.message, end, depth + 1)
    } else if (field.enum !== undefined && !this.skipsUnknown) {
      const number = this.int32()
      if (
        field.enum.value[number] === undefined ||
        this.excluded?.has(getFieldId(field.enum, number))
      )
        throw new UnknownFieldError(`unknown value ${number} of ${field.enum.typeName}`)
    } else this.reader.skip(wireType)
  }

  private tag(): { readonly number: number; readonly wireType: WireType } {
    const tag = this.reader.tag()
    if (tag < 8 || (tag & 7) > WireType.Bit32) throw new RangeError("invalid tag")
    return { number: tag >>> 3, wireType: tag & 7 }
  }

  /** Returns the low 32 bits of a varint. A negative value is too long for `Reader.uint`. */
  private int32(): number {
    const { reader } = this
    const { bytes, at } = reader
    reader.skip(WireType.Varint)
    this.checkReader()
    let value = 0
    for (let i = 0; i < 5 && at + i < reader.at; i++) value |= (bytes[at + i]! & 0x7f) << (7 * i)
    return value
  }

  private blockEnd(): number {
    return this.reader.blockLength(this.reader.end) + this.reader.at
  }

  private isBefore(end: number): boolean {
    if (this.reader.at > end) this.reader.fail()
    this.checkReader()
    return this.reader.at < end
  }

  private checkReader(): void {
    if (!this.reader.ok) throw new RangeError("truncated or invalid value")
  }
}
/** Every replica scans every operation, so scans share one scanner. They run no other code. */
const scanner = new Scanner()

/**
 * Rejects a field whose wire type differs from the schema's. The Protobuf decoder does not check
 * this, so it would misread a field whose type was changed in another version of the schema.
 */
const expectWireType = (field: DescField, actual: WireType, expected: WireType): WireType => {
  if (actual === expected) return actual
  throw new UnknownFieldError(
    `unexpected type of field ${field.number} in ${field.parent.typeName}`
  )
}

const isPacked = (field: DescField, wireType: WireType): boolean =>
  field.fieldKind === "list" &&
  field.message === undefined &&
  wireType === WireType.LengthDelimited &&
  getWireType(field) !== WireType.LengthDelimited

/** Returns the wire type of a singular field, a list item or a map value. */
const getWireType = (field: DescField): WireType => {
  if (field.message === undefined) return getScalarWireType(field.scalar ?? ScalarType.INT32)
  const isGroup = "delimitedEncoding" in field && field.delimitedEncoding
  return isGroup ? WireType.StartGroup : WireType.LengthDelimited
}

const getScalarWireType = (scalar: ScalarType): WireType => {
  switch (scalar) {
    case ScalarType.STRING:
    case ScalarType.BYTES:
      return WireType.LengthDelimited
    case ScalarType.DOUBLE:
    case ScalarType.FIXED64:
    case ScalarType.SFIXED64:
      return WireType.Bit64
    case ScalarType.FLOAT:
    case ScalarType.FIXED32:
    case ScalarType.SFIXED32:
      return WireType.Bit32
    default:
      return WireType.Varint
  }
}

/** Formats the message that rejects an operation which a replica cannot interpret. */
export const formatInvalid = (problem: string): string =>
  problem.startsWith("malformed")
    ? `invalid operation: ${problem}`
    : `invalid operation: ${problem}; upgrade every replica before using it`
