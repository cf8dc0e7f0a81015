import { describe, expect, it } from "vitest"
import { encodeMetadata, readMetadata } from "../../../src/log/metadataFile.ts"
import { SteppedDisk } from "../../support/logs.ts"

const VALUE = { id: 2, name: "sièges" }
const FILE = encodeMetadata(VALUE)
const read = (bytes: Uint8Array) => readMetadata(new SteppedDisk(new Map([["a", bytes]])), "a")

describe("metadata file", () => {
  it("is valid JSON, and returns the value that was written", () => {
    expect(JSON.parse(Buffer.from(FILE).toString())).toMatchObject(VALUE)
    expect(read(FILE)).toEqual({ value: VALUE })
  })

  it("has no value if the file is missing", () => {
    expect(readMetadata(new SteppedDisk(), "a")).toEqual({ value: undefined })
  })

  it("reports data loss for every flipped bit and every truncation", () => {
    for (let at = 0; at < FILE.length; at++) {
      expect(read(FILE.slice(0, at))).toMatchObject({ dataLoss: true })
      for (let bit = 1; bit < 256; bit *= 2)
        expect(read(FILE.with(at, FILE[at]! ^ bit))).toMatchObject({ dataLoss: true })
    }
  })
})
