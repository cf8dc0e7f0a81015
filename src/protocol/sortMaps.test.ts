import { create, equals, type Message } from "@bufbuild/protobuf"
import { describe, expect, it } from "vitest"
import { makeNodeSchema } from "../../test/support/models/schemas.ts"
import { getCodec } from "./codec.ts"

const schema = makeNodeSchema()
const { encode, decode } = getCodec(schema)

const nodes = (keys: ReadonlyArray<string>) =>
  Object.fromEntries(keys.map((key) => [key, { text: key }]))

describe("getCodec", () => {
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
