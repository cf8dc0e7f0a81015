/**
 * Encodes and decodes the Protobuf messages of services and state machines.
 *
 * `@bufbuild/protobuf` interprets a list of field descriptors for every message. For speed, this
 * file generates specialized JavaScript for each message type instead. The generated code handles
 * only common types and values, and falls back to the library for everything else.
 *
 * Invariants:
 * - The generated code and the library accept the same bytes and produce the same messages.
 * - Encoding is deterministic, because Quorate compares, hashes and signs the bytes.
 *
 * Generating the codecs in `protoc-gen-quorate` would be equally fast, but would add hundreds of
 * lines to each service, and messages from other packages would remain slow.
 */

import {
  create,
  type DescField,
  type DescMessage,
  fromBinary,
  type Message,
  ScalarType,
  toBinary
} from "@bufbuild/protobuf"
import { isReflectMessage, type ReflectMessage, reflect } from "@bufbuild/protobuf/reflect"
import { DECODED, Reader, Writer } from "../base/binary.ts"
import { NO_BYTES } from "../base/bytes.ts"
import { DECODING_LIMITS } from "../base/limits.ts"
import { WrappingWriter } from "../base/wrappingWriter.ts"
import type { Codec } from "../server/engine/types/protocol.ts"
import { isCounter, isCounterValue, makeCounterCheck } from "./counters.ts"
import { hasElements, measureElements } from "./knownFields.ts"
import { hasMap, sortMaps } from "./sortMaps.ts"

// Drop unknown fields. If decoded messages kept them, a sender could add a field that makes two
// otherwise equal votes compare as different. A handler could also forward the field to other nodes
// without ever having checked it. Extensions are part of the schema and are kept, which is why the
// generator rejects extendable types in phase messages and signed requests.
const READ = { readUnknownFields: false }

const codecs = new WeakMap<DescMessage, Codec>()

/**
 * Returns a message type's codec. `encode` accepts either a message or a plain initializer, and
 * `decode` rejects a message with too many elements.
 */
export const getCodec = (schema: DescMessage): Codec => {
  let codec = codecs.get(schema)
  if (codec === undefined) {
    codec = hasElements(schema) ? makeLimitedCodec(schema) : makeLocalCodec(schema)
    codecs.set(schema, codec)
  }
  return codec
}

const makeLimitedCodec = (schema: DescMessage): Codec => {
  const { encode, decode } = makeLocalCodec(schema)
  // Every element takes at least one byte, but a map's key can count as many elements.
  const uncheckedBytesMax = hasMap(schema) ? 0 : DECODING_LIMITS.elementsMax
  return {
    encode,
    decode: (bytes) => {
      if (bytes.length > uncheckedBytesMax) measureElements(schema, bytes)
      return decode(bytes)
    },
    measure: (bytes) => measureElements(schema, bytes)
  }
}

/** Like {@link getCodec}, but without a limit, for bytes that only this node has written. */
export const makeLocalCodec = (schema: DescMessage): Codec => {
  const fast = compileCodec(schema)
  const library = makeLibraryCodec(schema)
  return {
    decode: (bytes) => fast?.decode(bytes) ?? library.decode(bytes),
    encode: hasMap(schema)
      ? (init) => sortMaps(schema, library.encode(init))
      : (init) => fast?.encode(init) ?? library.encode(init)
  }
}

/**
 * Wraps `@bufbuild/protobuf` and checks that counter fields (see counters.ts) hold non-negative
 * integers. A counter is encoded as a double, so the library alone would accept any number.
 */
const makeLibraryCodec = (schema: DescMessage): Codec => {
  const checkCounters = makeCounterCheck(schema)
  const isExtendable = hasExtensions(schema)
  const write = { writeUnknownFields: isExtendable }
  const read = (bytes: Uint8Array): Message =>
    isExtendable
      ? keepOnlyExtensions(reflect(schema, fromBinary(schema, bytes)))
      : fromBinary(schema, bytes, READ)
  return {
    decode: (bytes) => {
      // The library does not count, so assume the worst that the limit on elements allows.
      DECODED.varints += Math.min(bytes.length, 4 * DECODING_LIMITS.elementsMax)
      const message = read(bytes)
      checkCounters?.(message)
      return message
    },
    encode: (init) => {
      const bytes = encode(schema, init, write)
      checkCounters?.(fromBinary(schema, bytes, READ))
      return isExtendable ? toBinary(schema, read(bytes)) : bytes
    }
  }
}

/** Returns true if a message of this type can hold extensions, at any depth. */
export const hasExtensions = (schema: DescMessage, seen = new Set<DescMessage>()): boolean =>
  schema.proto.extensionRange.length > 0 ||
  schema.fields.some(
    ({ message }) => message && !seen.has(message) && hasExtensions(message, seen.add(message))
  )

/** Drops the unknown fields outside the extension ranges at any depth, and sorts the rest. */
const keepOnlyExtensions = (parent: ReflectMessage): Message => {
  const { message, desc } = parent
  const kept = message.$unknown?.filter(({ no }) =>
    desc.proto.extensionRange.some(({ start, end }) => start <= no && no < end)
  )
  if (kept?.length) message.$unknown = kept.sort((a, b) => a.no - b.no)
  else delete message.$unknown
  for (const field of desc.fields) {
    if (field.message === undefined || !parent.isSet(field)) continue
    const value = parent.get(field)
    for (const child of isReflectMessage(value) ? [value] : value.values())
      keepOnlyExtensions(child as ReflectMessage)
  }
  return message
}

const encode = (schema: DescMessage, init: Partial<Message>, options: object): Uint8Array => {
  const { $typeName: typeName } = init
  if (typeName === undefined) return toBinary(schema, create(schema, init), options)
  if (typeName !== schema.typeName)
    throw new TypeError(`wrong message type ${typeName}: expected ${schema.typeName}`)
  try {
    return toBinary(schema, init as Message, options)
  } catch {
    // A `$typeName` normally marks a complete message, but spreading copies it. In
    // `{ ...message, field: {} }`, the new field is a plain initializer that `toBinary` rejects.
    // Remove the marker, so that `create` completes the nested values.
    const { $typeName: _, ...fields } = init
    return toBinary(schema, { ...create(schema, fields), $unknown: init.$unknown ?? [] }, options)
  }
}

// ---------------------------------------------------------------- compiled code

/** A generated codec. Both functions return `undefined` to fall back to the library. */
export interface FastCodec {
  readonly decode: (bytes: Uint8Array) => object | undefined
  /** Accepts either a message or a plain initializer. */
  readonly encode: (message: object) => Uint8Array | undefined
}

type Read = (from: Reader, end: number) => object
type Write = (to: Writer, message: object) => void
interface Compiled {
  readonly read: Read
  readonly write: Write
}

const PROTO3 = 999
/** The number of google.protobuf.FeatureSet.FieldPresence.IMPLICIT. */
const IMPLICIT = 2
/**
 * The assumed size of a nested message or packed list, for which the writer reserves a one-byte
 * length prefix. If the value needs a longer prefix, the writer moves its bytes to make room.
 */
const LIKELY_BYTES = 64
const READER = new Reader()
/** Thrown by generated code to fall back to the library. */
const NEEDS_FALLBACK = new Error("fallback")

const compiled = new WeakMap<DescMessage, Compiled | undefined>()
/**
 * The shared writer, or `undefined` while it is in use. A getter on the message being encoded may
 * itself call `encode`, and that nested call must not write into the outer call's buffer.
 */
let idleWriter: Writer | undefined = new WrappingWriter(1024)

/** Generates a codec, or returns `undefined` if the type is unsupported, such as one with a map. */
export const compileCodec = (schema: DescMessage): FastCodec | undefined => {
  const code = compile(schema, [])
  if (code === undefined) return undefined
  const { read, write } = code
  return {
    decode: (bytes) => {
      READER.set(bytes, 0, bytes.length)
      const message = read(READER, bytes.length)
      READER.bytes = NO_BYTES
      return READER.ok ? message : undefined
    },
    encode: (message) => {
      const writer = idleWriter ?? new Writer(1024)
      idleWriter = undefined
      try {
        write(writer, message)
        return writer.take()
      } catch (thrown) {
        writer.clear()
        if (thrown === NEEDS_FALLBACK) return undefined
        throw thrown
      } finally {
        idleWriter = writer
      }
    }
  }
}

/**
 * @param within the enclosing types that are currently being compiled. If they include `schema`,
 * the type is recursive, and is left to the library.
 */
const compile = (schema: DescMessage, within: ReadonlyArray<DescMessage>): Compiled | undefined => {
  if (compiled.has(schema)) return compiled.get(schema)
  if (within.includes(schema)) return undefined
  const code = schema.file.edition === PROTO3 ? build(schema, [...within, schema]) : undefined
  compiled.set(schema, code)
  return code
}

const build = (schema: DescMessage, within: ReadonlyArray<DescMessage>): Compiled | undefined => {
  const nested: Array<Compiled> = []
  const reads: Array<string> = []
  const writes: Array<string> = []
  for (const field of schema.fields.toSorted((a, b) => a.number - b.number)) {
    if (field.message !== undefined) {
      const inner = isCompilable(field.message) ? compile(field.message, within) : undefined
      if (inner === undefined) return undefined
      nested.push(inner)
    }
    const value = getFieldCode(field, nested.length - 1)
    if (value === undefined) return undefined
    reads.push(readField(field, value))
    writes.push(writeField(field, value))
  }
  const fieldNumbers = [0, ...schema.fields.map(({ number }) => number)]
  const read = `
    const m = { $typeName: ${quote(schema.typeName)}, ${emitDefaults(schema)} }
    while (from.at < end) {
      const tag = from.tag()
      switch (tag) {
        ${reads.join("\n")}
        default:
          if (known.has(tag >>> 3)) from.fail()
          else from.skip(tag & 7)
      }
    }
    if (from.at !== end) from.fail()
    return m`
  const write = `
    if (m.$typeName !== undefined && m.$typeName !== ${quote(schema.typeName)}) throw unusual
    let v
    ${writes.join("\n")}`
  const tools = {
    nested,
    known: new Set(fieldNumbers),
    none: NO_BYTES,
    unusual: NEEDS_FALLBACK,
    int32: readInt32,
    unzigzag,
    double,
    putDouble,
    count,
    isCounterValue
  }
  const code = `"use strict"; const { ${Object.keys(tools)} } = tools
    return { read: (from, end) => {${read}}, write: (to, m) => {${write}} }`
  try {
    return new Function("tools", code)(tools) as Compiled
  } catch (thrown) {
    // A content security policy or a Node.js flag can forbid generating code at run time.
    if (thrown instanceof EvalError) return undefined
    throw thrown
  }
}

/** Excludes well-known types, some of which the library maps to special JavaScript values. */
const isCompilable = ({ typeName }: DescMessage): boolean =>
  !typeName.startsWith("google.protobuf.") || typeName === "google.protobuf.Empty"

const quote = (name: string): string => JSON.stringify(name)

/** Emits the properties of a new message, with their default values. */
const emitDefaults = ({ members }: DescMessage): string =>
  members
    .map((member) => {
      const name = quote(member.localName)
      if (member.kind === "oneof") return `${name}: { case: undefined },`
      if (member.fieldKind === "list") return `${name}: [],`
      const zero = member.presence === IMPLICIT ? getFieldCode(member, 0)?.zero : undefined
      return zero === undefined ? "" : `${name}: ${zero},`
    })
    .join(" ")

const computeTag = ({ number }: DescField, wireType: number): number => number * 8 + wireType

const readField = (field: DescField, { wireType, read }: FieldCode): string => {
  const name = quote(field.localName)
  const caseLabel = `case ${computeTag(field, wireType)}:`
  if (field.fieldKind === "list") {
    // Many lists have one item, and V8 would reserve 17 for an empty array's first `push`.
    const readItem = `${caseLabel} {
      const item = ${read}
      if (m[${name}].length === 0) m[${name}] = [item]; else m[${name}].push(item)
      break
    }`
    if (wireType === 2) return readItem
    return `${readItem}
      case ${computeTag(field, 2)}:
        for (const to = from.blockLength(from.end) + from.at; from.at < to; )
          m[${name}].push(${read})
        break`
  }
  // Protobuf merges the occurrences of a singular message field. Leave that to the library.
  const failIfRepeated = (isAlreadySet: string): string =>
    field.message === undefined ? "" : `if (${isAlreadySet}) from.fail();`
  if (field.oneof === undefined)
    return `${caseLabel} ${failIfRepeated(`m[${name}] !== undefined`)} m[${name}] = ${read}; break`
  const group = `m[${quote(field.oneof.localName)}]`
  return `${caseLabel} ${failIfRepeated(`${group}.case === ${name}`)}
    ${group} = { case: ${name}, value: ${read} }; break`
}

const writeField = (field: DescField, value: FieldCode): string => {
  const { wireType, needsFallback, sizeBound, write } = value
  const name = quote(field.localName)
  const check = `if (${needsFallback}) throw unusual;`
  const writeValue = `${check} to.reserve(${sizeBound} + 5); ${writeTag(field, wireType)} ${write}`
  if (field.fieldKind === "list") {
    const isPacked = field.listKind !== "message" && field.packed
    const writeList = isPacked
      ? `if (list.length > 0) {
          to.reserve(10); ${writeTag(field, 2)}
          const at = to.beginBlock(${LIKELY_BYTES})
          for (v of list) { ${check} to.reserve(${sizeBound} + 4); ${write} }
          to.reserve(4); to.endBlock(at, ${LIKELY_BYTES})
        }`
      : `for (v of list) { ${writeValue} }`
    return `{ const list = m[${name}]
      if (list !== undefined) { if (!Array.isArray(list)) throw unusual; ${writeList} } }`
  }
  if (field.oneof !== undefined) {
    const group = `m[${quote(field.oneof.localName)}]`
    return `v = ${group}
      if (v !== undefined && v.case === ${name}) { v = v.value; ${writeValue} }`
  }
  const nonDefaultCheck =
    field.presence !== IMPLICIT
      ? ""
      : field.fieldKind === "scalar" && field.scalar === ScalarType.BYTES
        ? "&& v?.length !== 0"
        : field.fieldKind === "scalar" && field.scalar === ScalarType.DOUBLE
          ? "&& !Object.is(v, 0)"
          : `&& v !== ${value.zero}`
  return `v = m[${name}]; if (v !== undefined ${nonDefaultCheck}) { ${writeValue} }`
}

const writeTag = (field: DescField, wireType: number): string => {
  const bytes: Array<string> = []
  let tag = computeTag(field, wireType)
  for (; tag > 0x7f; tag = Math.floor(tag / 128)) bytes.push(`to.byte(${(tag % 128) + 128});`)
  return `${bytes.join(" ")} to.byte(${tag});`
}

// ---------------------------------------------------------------- helpers for generated code

const readInt32 = (from: Reader): number => {
  const value = from.uint()
  return value <= 0x7fff_ffff ? value : from.fail()
}
const unzigzag = (value: number): number => (value >>> 1) ^ -(value & 1)
const doubleView = new DataView(new ArrayBuffer(8))
const doubleBytes = new Uint8Array(doubleView.buffer)
const double = (from: Reader): number => {
  if (from.end - from.at < 8) return from.fail()
  for (let i = 0; i < 8; i++) doubleBytes[i] = from.bytes[from.at + i]!
  from.at += 8
  return doubleView.getFloat64(0, true)
}
const count = (from: Reader): number => {
  const value = double(from)
  if (!isCounterValue(value)) return from.fail()
  // `| 0` converts the double to a small integer, which V8 stores without a heap allocation.
  return value <= 0x7fff_ffff ? value | 0 : value
}
const putDouble = (to: Writer, value: number): void => {
  doubleView.setFloat64(0, value, true)
  to.raw(doubleBytes)
}

// ---------------------------------------------------------------- values

/** The code fragments that read and write one value of a field. */
interface FieldCode {
  readonly wireType: 0 | 1 | 2 | 5
  /** The field's default value, or `undefined` if the field is absent by default. */
  readonly zero: string | undefined
  readonly read: string
  /** A condition that is true if the value `v` requires the fallback to the library. */
  readonly needsFallback: string
  readonly write: string
  /** An upper bound on the encoded size of `v` in bytes, excluding its tag. */
  readonly sizeBound: string
}

const NUMBER = { wireType: 0, zero: "0", write: "to.uint(v)", sizeBound: "8" } as const

const getFieldCode = (field: DescField, nestedIndex: number): FieldCode | undefined => {
  if (field.fieldKind === "map") return undefined
  if (field.message !== undefined) {
    if ("delimitedEncoding" in field && field.delimitedEncoding) return undefined
    return {
      wireType: 2,
      zero: undefined,
      read: `nested[${nestedIndex}].read(from, from.blockLength(from.end) + from.at)`,
      needsFallback: "typeof v !== 'object' || v === null",
      write: `const at = to.beginBlock(${LIKELY_BYTES}); nested[${nestedIndex}].write(to, v)
        to.reserve(4); to.endBlock(at, ${LIKELY_BYTES})`,
      sizeBound: "4"
    }
  }
  if (field.enum !== undefined) return int32
  if (field.scalar === undefined) return undefined
  if (isCounter(field)) return counter
  return "longAsString" in field && field.longAsString ? undefined : SCALARS[field.scalar]
}

const int32: FieldCode = {
  ...NUMBER,
  read: "int32(from)",
  needsFallback: "(v | 0) !== v || v < 0"
}
const uint64: FieldCode = {
  ...NUMBER,
  zero: "0n",
  read: "BigInt(from.uint())",
  needsFallback: "typeof v !== 'bigint' || v < 0n || v > 9007199254740991n",
  write: "to.uint(Number(v))"
}
const counter: FieldCode = {
  ...NUMBER,
  wireType: 1,
  read: "count(from)",
  needsFallback: "!isCounterValue(v)",
  write: "putDouble(to, v)"
}
const SCALARS: { readonly [type in ScalarType]?: FieldCode } = {
  [ScalarType.INT32]: int32,
  [ScalarType.UINT32]: { ...NUMBER, read: "from.uint32()", needsFallback: "v >>> 0 !== v" },
  [ScalarType.SINT32]: {
    ...NUMBER,
    read: "unzigzag(from.uint32())",
    needsFallback: "(v | 0) !== v",
    write: "to.uint(((v << 1) ^ (v >> 31)) >>> 0)"
  },
  [ScalarType.FIXED32]: {
    ...NUMBER,
    wireType: 5,
    read: "from.fixed32()",
    needsFallback: "v >>> 0 !== v",
    write: "to.fixed32(v)"
  },
  [ScalarType.INT64]: uint64,
  [ScalarType.UINT64]: uint64,
  [ScalarType.BOOL]: {
    ...NUMBER,
    zero: "false",
    read: "from.uint() !== 0",
    needsFallback: "typeof v !== 'boolean'",
    write: "to.byte(v ? 1 : 0)"
  },
  [ScalarType.DOUBLE]: {
    wireType: 1,
    zero: "0",
    read: "double(from)",
    needsFallback: "typeof v !== 'number'",
    write: "putDouble(to, v)",
    sizeBound: "8"
  },
  [ScalarType.STRING]: {
    wireType: 2,
    zero: "''",
    read: "from.text(from.end)",
    needsFallback: "typeof v !== 'string'",
    write: "to.text(v)",
    sizeBound: "3 * v.length + 8"
  },
  [ScalarType.BYTES]: {
    wireType: 2,
    zero: "none",
    read: "from.view(from.blockLength(from.end))",
    needsFallback: "!(v instanceof Uint8Array)",
    write: "to.block(v)",
    sizeBound: "v.length + 8"
  }
}
