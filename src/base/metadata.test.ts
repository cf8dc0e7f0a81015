import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import * as fc from "fast-check"
import { expect, it } from "vitest"
import { MetadataSchema } from "../../gen/quorate/v1/link_pb.ts"
import { encodeMetadata, readMetadata } from "./metadata.ts"

const text = fc.string({ unit: "binary", maxLength: 30 })
const entries = fc.dictionary(fc.oneof(text, fc.constant("__proto__")), text, { maxKeys: 5 })

it("readMetadata does not allocate memory in proportion to the value of an integer key", () => {
  const bytes = encodeMetadata({ 1023: "a" })
  const before = process.memoryUsage().heapUsed
  const all = Array.from({ length: 20_000 }, () => readMetadata(bytes))
  // An array that reaches the key takes more than 10,000 bytes, and a hash table about 200.
  expect((process.memoryUsage().heapUsed - before) / all.length).toBeLessThan(3000)
  expect(Object.entries(all[0]!)).toEqual([["1023", "a"]])
})

it("metadata encoding is compatible with quorate.v1.Metadata in both directions", async () => {
  await fc.assert(
    fc.property(entries, (given) => {
      const bytes = encodeMetadata(given)
      expect(fromBinary(MetadataSchema, bytes).entries).toEqual({ ...given })
      expect({ ...readMetadata(bytes) }).toEqual({ ...given })
      const protobufBytes = toBinary(
        MetadataSchema,
        create(MetadataSchema, { entries: { ...given } })
      )
      expect({ ...readMetadata(protobufBytes) }).toEqual({ ...given })
    })
  )
})

it("readMetadata never throws and returns no entries for malformed bytes", async () => {
  await fc.assert(
    fc.property(fc.uint8Array({ maxLength: 40 }), (bytes) => {
      expect(typeof readMetadata(bytes)).toBe("object")
    })
  )
  expect(readMetadata(Uint8Array.of(0x0a, 0x7f))).toEqual({})
})
