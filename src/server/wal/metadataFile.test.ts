import { describe, expect, it } from "vitest"
import { SteppedDisk } from "../../../test/support/storage/wal.ts"
import { crc32 } from "../../base/crc32.ts"
import { encodeMetadataFile, readMetadataFile } from "./metadataFile.ts"

const VALUE = { id: 2, name: "sièges" }
const FILE = encodeMetadataFile(VALUE)
const isValid = (value: unknown): value is typeof VALUE => "name" in Object(value)
const read = (bytes: Uint8Array) =>
  readMetadataFile(new SteppedDisk(new Map([["a", bytes]])), "a", isValid)

describe("metadata file", () => {
  it("is valid JSON, and returns the value that was written", () => {
    expect(JSON.parse(Buffer.from(FILE).toString())).toMatchObject(VALUE)
    expect(read(FILE)).toEqual({ value: VALUE })
  })

  it("has no value if the file is missing", () => {
    expect(readMetadataFile(new SteppedDisk(), "a", isValid)).toEqual({ value: undefined })
  })

  it("rejects an unknown format version without reporting data loss", () => {
    const body = Buffer.from('"format":2,"id":2}')
    const checksum = crc32(body, 0, body.length).toString(16).padStart(8, "0")
    const result = read(Buffer.from(`{"crc32":"${checksum}",${body}`))
    expect(result).toMatchObject({ reason: "unsupported metadata format version 2 (expected 1)" })
    expect(result).not.toHaveProperty("dataLoss")
  })

  it("attributes an intact file with other fields to another version", () => {
    const result = read(encodeMetadataFile({ id: 2 }))
    expect(result).toMatchObject({ reason: expect.stringContaining("another version of Quorate") })
    expect(result).not.toHaveProperty("dataLoss")
  })

  it("reports data loss for every flipped bit and every truncation", () => {
    for (let at = 0; at < FILE.length; at++) {
      expect(read(FILE.slice(0, at))).toMatchObject({ dataLoss: true })
      for (let bit = 1; bit < 256; bit *= 2)
        expect(read(FILE.with(at, FILE[at]! ^ bit))).toMatchObject({ dataLoss: true })
    }
  })
})
