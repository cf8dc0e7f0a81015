import { describe, expect, it } from "vitest"
import { HelloSchema, LinkHelloSchema } from "../../gen/quorate/v1/link_pb.ts"
import { decodeStrict } from "./decodeStrict.ts"

const decode = (bytes: ReadonlyArray<number>) => decodeStrict(HelloSchema, Uint8Array.from(bytes))

describe("decodeStrict", () => {
  it("skips unknown fields and accepts the largest safe integer", () => {
    expect(decode([0x72, 1, 0, 0x60, ...Array(7).fill(0xff), 0x0f])).toMatchObject({
      clockMs: BigInt(Number.MAX_SAFE_INTEGER)
    })
  })

  it.each([
    ["a number with the wrong wire type", [0x0a, 0]],
    ["bytes with the wrong wire type", [0x18, 0]],
    ["a uint32 of 2^32", [0x08, ...Array(4).fill(0x80), 0x10]],
    ["a uint64 of 2^53", [0x60, ...Array(7).fill(0x80), 0x10]],
    ["field number 0", [0x00, 0]],
    ["a group", [0x73, 0x74]],
    ["invalid UTF-8", [0x12, 1, 0xff]],
    ["a truncated field", [0x1a, 2, 0]]
  ])("returns undefined for %s", (_, bytes) => {
    expect(decode(bytes)).toBeUndefined()
  })

  it("checks each element of a packed list", () => {
    const versions = (...bytes: ReadonlyArray<number>) =>
      decodeStrict(LinkHelloSchema, Uint8Array.of(0x0a, ...bytes))?.versions
    expect(versions(3, 2, 0x80, 1)).toEqual([2, 128])
    expect(versions(5, 0x81, 0x80, 0x80, 0x80, 0x10)).toBeUndefined()
    expect(versions(1, 0x80, 1)).toBeUndefined()
  })
})
