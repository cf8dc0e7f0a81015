import { sha256 as reference } from "@noble/hashes/sha2.js"
import { expect, it } from "vitest"
import { LARGE_BYTES_MIN } from "./buffers.ts"
import { sha256Parts } from "./sha256.ts"

it.each([0, 1, LARGE_BYTES_MIN - 1, LARGE_BYTES_MIN, 100_000])(
  "sha256Parts returns the digest of the concatenation for %i bytes",
  (length) => {
    const bytes = Uint8Array.from({ length }, (_, i) => i % 251)
    expect(sha256Parts(bytes.subarray(0, 1), bytes.subarray(1))).toStrictEqual(reference(bytes))
  }
)
