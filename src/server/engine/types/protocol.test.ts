import { UninterpretedOption_NamePartSchema as NamePartSchema } from "@bufbuild/protobuf/wkt"
import { describe, expect, it } from "vitest"
import { concatBytes } from "../../../base/bytes.ts"
import { getCodec } from "../../../protocol/codec.ts"
import { type MethodSpec, tryDecodeRequest } from "./protocol.ts"

describe("tryDecodeRequest", () => {
  const input = getCodec(NamePartSchema)
  const valid = input.encode({ namePart: "a".repeat(300), isExtension: true })
  const accepts = (signed: boolean, body: Uint8Array) =>
    tryDecodeRequest({ input, signed } as MethodSpec, body) !== undefined

  it("limits the padding of a signed request only", () => {
    const pad = (bytes: number) => concatBytes(valid, Buffer.alloc(bytes, Uint8Array.of(0x78, 0)))
    expect([accepts(true, pad(256)), accepts(true, pad(258))]).toEqual([true, false])
    expect(accepts(false, pad(258))).toBe(true)
  })

  it("P15: rejects a request that lacks a required field, and does not throw", () =>
    expect(accepts(true, valid.subarray(0, -2))).toBe(false))
})
