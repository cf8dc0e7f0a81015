/** The playground generates code without Buf, and must produce the same output. */
import { describe, expect, it } from "vitest"
import { generate } from "../../docs/site/playground/generator/generate.ts"
import { PATHS, readSource } from "../repository/sources.ts"

/** Strips comments, because the playground omits the comments of the .proto file. */
const code = (text: string): string => text.replace(/^ *(\/\/|\/?\*).*\n/gm, "")

/** The browser example imports protovalidate's schema, which the playground does not support. */
const PROTO = /^((apps|examples)\/(?!browser\/)[^/]+|test\/support\/golden)\/proto\/(?!kv\/v1\/kv)/

it.each(PATHS.filter((path) => PROTO.test(path)))("output matches Buf's for %s", (path) => {
  const [project, protoPath] = path.split(/\/(?=proto\/)/) as [string, string]
  const files = Object.entries(generate(protoPath, readSource(path).text))
  expect(files.length).toBeGreaterThan(0)
  for (const [name, text] of files) {
    const kept = `${project}/${name}`.replace("golden/gen", "golden/ts")
    expect(code(text), kept).toBe(code(readSource(kept).text))
  }
})

describe("the playground's generator", () => {
  const { text } = readSource("apps/reliable-broadcast/proto/rb/v1/broadcast.proto")
  it.each([
    ["string text = 1;", "string text 1;", /line 28/],
    ["returns (Delivery)", "returns (Parcel)", /unknown type Parcel.*line 11/],
    ["= MULTIPARTY", "= MANY", /invalid value MANY.*line 12/],
    ["v1.call)", "v1.cal)", /unknown option \(quorate.v1.cal\).*line 12/],
    ['= "Echo"', '= "Ecko"', /proto:11: .*forwards to unknown phase Ecko/],
    ["protobuf/empty", "protobuf/any", /unsupported import .*any.*expected one of .*line 5/]
  ])("reports the line of the error when %s becomes %s", (right, wrong, message) => {
    expect(() => generate("proto/rb/v1/broadcast.proto", text.replace(right, wrong))).toThrow(
      message
    )
  })
})
