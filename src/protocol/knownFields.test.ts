import { create, type DescMessage, fromBinary, toBinary } from "@bufbuild/protobuf"
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire"
import {
  FieldMaskSchema,
  ListValueSchema,
  SourceCodeInfo_LocationSchema,
  StructSchema
} from "@bufbuild/protobuf/wkt"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { makeNodeSchema } from "../../test/support/models/schemas.ts"
import { concatBytes } from "../base/bytes.ts"
import { DECODING_LIMITS } from "../base/limits.ts"
import { getCodec, makeLocalCodec } from "./codec.ts"
import { findUnknown, listFieldIds } from "./knownFields.ts"

const current = makeNodeSchema()
const old = makeNodeSchema("text", "right", "BLUE")
const { encode } = getCodec(current)
const lacking = new Set(listFieldIds(current)).difference(new Set(listFieldIds(old)))

const FIELD = "unknown field 1 in test.Node"
const VALUE = "unknown value -1 of test.Color"

describe("findUnknown", () => {
  it.each([
    ["a top-level field", { text: "a" }, FIELD],
    ["a field of a nested message", { child: { child: { text: "a" } } }, FIELD],
    ["a field of a list item", { children: [{}, { text: "a" }] }, FIELD],
    ["a field of a map value", { nodes: { a: { text: "a" } } }, FIELD],
    ["a oneof case", { side: { case: "right", value: 0 } }, "unknown field 9 in test.Node"],
    ["an enum value", { color: -1 }, VALUE],
    ["an enum value in a packed list", { colors: [0, -1] }, VALUE],
    ["an enum value in a map", { paints: { 1: -1 } }, VALUE]
  ])("reports %s that an older schema lacks", (_, message, expected) => {
    const bytes = encode(message)
    expect(findUnknown(current, bytes)).toBeUndefined()
    expect(findUnknown(old, bytes)).toBe(expected)
    expect(findUnknown(current, bytes, lacking)).toBe(expected)
  })

  it("accepts a newer message that uses only old fields", () => {
    const bytes = encode({
      colors: [0, 0],
      nodes: { a: { side: { case: "left", value: 1.5 } } },
      json: { a: [null, 1, "b"] }
    })
    expect(findUnknown(old, bytes)).toBeUndefined()
    expect(findUnknown(current, bytes, lacking)).toBeUndefined()
  })

  it("reports a field whose wire type has changed", () => {
    expect(findUnknown(current, Uint8Array.of(8, 0))).toBe(
      "unexpected type of field 1 in test.Node"
    )
  })

  it("never throws, and accepts only bytes in which the decoder skips nothing", async () => {
    const valid = encode({ child: { colors: [-1] }, nodes: { a: { color: -1 } }, paints: { 1: 0 } })
    const mutation = fc.tuple(fc.nat(valid.length - 1), fc.nat(255))
    const check = ([at, byte]: [number, number]) => {
      const bytes = valid.with(at, byte)
      if (findUnknown(current, bytes) !== undefined) return
      const message = fromBinary(current, valid.with(at, byte))
      const known = toBinary(current, message, { writeUnknownFields: false })
      expect(toBinary(current, message)).toEqual(known)
    }
    // Bytes above 127 can be invalid UTF-8, which only the decoder detects.
    const property = fc.property(
      mutation.filter(([at, byte]) => byte < 128 || valid[at] !== 97),
      check
    )
    await fc.assert(property, { seed: 1, numRuns: 1_000 })
  })
})

it.each<[string, DescMessage, (count: number) => object]>([
  ["nested messages", ListValueSchema, (count) => ({ values: new Array(count).fill({}) })],
  ["strings", FieldMaskSchema, (count) => ({ paths: new Array(count).fill("") })],
  [
    "packed numbers",
    SourceCodeInfo_LocationSchema,
    (count) => ({ path: new Array(count).fill(1) })
  ],
  [
    "map entries and their values",
    StructSchema,
    (count) => ({
      fields: Object.fromEntries(
        Array.from({ length: Math.ceil(count / 2) }, (_, at) => [`k${at}`, {}])
      )
    })
  ]
])("a codec limits the number of %s, unless it is local", (_, schema, make) => {
  const { elementsMax } = DECODING_LIMITS
  const encode = (count: number) => toBinary(schema, create(schema, { ...make(count) }))
  const [full, excessive] = [encode(elementsMax), encode(elementsMax + 1)]
  const withUnknownField = (bytes: Uint8Array) => concatBytes(Uint8Array.of(0x78, 1), bytes)
  expect(getCodec(schema).decode(withUnknownField(full))).toBeDefined()
  expect(() => getCodec(schema).decode(withUnknownField(excessive))).toThrow("more than 65536")
  expect(makeLocalCodec(schema).decode(excessive)).toBeDefined()
})

const repeat = (tag: number, count: number) => Buffer.alloc(2 * count, Uint8Array.of(tag, 0))
const nest = (value: Uint8Array) =>
  new BinaryWriter().tag(1, WireType.LengthDelimited).bytes(value).finish()

it.each<[string, DescMessage, (count: number) => Uint8Array]>([
  ["unknown fields", ListValueSchema, (count) => repeat(0x78, count)],
  ["repeats of a field", ListValueSchema, (count) => nest(repeat(0x20, count))],
  ["repeats of a map entry's key", StructSchema, (count) => nest(repeat(0x0a, count))],
  ["empty packed lists", SourceCodeInfo_LocationSchema, (count) => repeat(0x0a, count)]
])("a codec counts %s as elements", (_, schema, make) => {
  const { decode } = getCodec(schema)
  expect(decode(make(DECODING_LIMITS.elementsMax - 1))).toBeDefined()
  expect(() => decode(make(DECODING_LIMITS.elementsMax + 10))).toThrow("more than 65536")
})

describe("a codec's limits on map keys", () => {
  const decode = (keys: ReadonlyArray<string>, maps: number) => {
    const fields = Object.fromEntries(keys.map((key) => [key, {}]))
    const value = { kind: { case: "structValue", value: { fields } } } as const
    const list = create(ListValueSchema, { values: new Array(maps).fill(value) })
    return () => getCodec(ListValueSchema).decode(toBinary(ListValueSchema, list))
  }

  it("reject keys that V8 would hash by their length", () => {
    expect(decode(["k".repeat(16_383)], 1)).not.toThrow()
    expect(decode(["k".repeat(16_384)], 1)).toThrow("map key of 16384 bytes")
  })

  it("count the array that an integer key allocates", () => {
    expect(decode(["key"], 2_000)).not.toThrow()
    expect(decode(["2020", "2021"], 2_000)).not.toThrow()
    expect(decode(["1023"], 2_000)).toThrow("more than 65536")
    expect(decode([..."123456789", "1023", "2046"], 400)).toThrow("more than 65536")
    expect(
      decode(
        Array.from({ length: 9_000 }, (_, key) => `${key}`),
        1
      )
    ).not.toThrow()
  })
})
