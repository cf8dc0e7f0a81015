import { create, equals, type Message, toBinary } from "@bufbuild/protobuf"
import { DescriptorProto_ExtensionRangeSchema as RangeSchema } from "@bufbuild/protobuf/wkt"
import { describe, expect, it } from "vitest"
import { makeNodeSchema } from "../../test/support/models/schemas.ts"
import { getCodec } from "./codec.ts"

const schema = makeNodeSchema()
const { encode, decode } = getCodec(schema)

const nodes = (keys: ReadonlyArray<string>) =>
  Object.fromEntries(keys.map((key) => [key, { text: key }]))

describe("getCodec", () => {
  it("keeps extensions at any depth and in order, but drops other unknown fields", () => {
    const open = makeNodeSchema()
    open.proto.extensionRange.push(create(RangeSchema, { start: 100, end: 200 }))
    const make = (...numbers: Array<number>) => {
      const $unknown = numbers.map((no) => ({ no, wireType: 0, data: Uint8Array.of(30) }))
      const child = { ...create(open), $unknown }
      return { ...child, child, children: [child], nodes: { child } }
    }
    const [sent, kept] = [make(199, 99, 200, 100), make(100, 199)]
    expect(getCodec(open).encode(sent)).toEqual(toBinary(open, kept))
    expect(getCodec(open).decode(toBinary(open, sent))).toEqual(kept)
  })

  it.each<[string, (keys: ReadonlyArray<string>) => Record<string, unknown>]>([
    ["at the top level", (keys) => ({ text: "t", nodes: nodes(keys), json: {} })],
    ["in a nested message", (keys) => ({ child: { nodes: nodes(keys) } })],
    ["in a list", (keys) => ({ children: [{ text: "z" }, { nodes: nodes(keys) }] })],
    ["in another map", (keys) => ({ nodes: { b: {}, a: { nodes: nodes(keys) } } })],
    ["in a Struct", (keys) => ({ json: { list: [nodes(keys)], ...nodes(keys) } })],
    [
      "with negative integer keys",
      (keys) => ({ paints: Object.fromEntries(keys.map((key) => [-key.charCodeAt(0), -1])) })
    ]
  ])("encodes a map %s independently of its insertion order", (_, messageOf) => {
    const [one, other] = [messageOf(["a", "b", "cc"]), messageOf(["cc", "b", "a"])]
    expect(encode(one)).toEqual(encode(other))
    expect(equals(schema, decode(encode(other)) as Message, create(schema, one))).toBe(true)
  })
})
