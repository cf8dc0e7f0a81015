/**
 * Compares the pure core's byte functions with those of Node.js, and throws if they differ. With
 * the argument `portable`, it first hides the native implementations, as in a browser.
 */
import { strictEqual } from "node:assert"
import { hash } from "node:crypto"
import { crc32 as zlibCrc32 } from "node:zlib"
import { Prng } from "../../../src/base/prng.ts"

const isPortable = process.argv[2] === "portable"
if (isPortable) Reflect.deleteProperty(process, "getBuiltinModule")
const { nativeCrc32, nativeHash, NativeBuffer } = await import("../../../src/base/native.ts")
const { crc32 } = await import("../../../src/base/crc32.ts")
const { sha256 } = await import("../../../src/base/sha256.ts")
const { bytesEqual, findBytes, toHex } = await import("../../../src/base/bytes.ts")
for (const found of [nativeCrc32, nativeHash, NativeBuffer])
  strictEqual(found === undefined, isPortable)

const random = new Prng(1)
// A small alphabet produces many partial matches.
const draw = (length: number) => random.bytes(length).map((byte) => byte | 0xfc)
for (let run = 0; run <= 300; run++) {
  const message = random.bytes(run + 1).subarray(1)
  strictEqual(toHex(sha256(message)), hash("sha256", message))
  const bytes = draw(10 + random.below(random.pick([200, 3_000]))).subarray(random.below(9))
  const [from, seed] = [random.below(bytes.length), random.below(2 ** 32)]
  strictEqual(crc32(bytes, from, bytes.length, seed), zlibCrc32(bytes.subarray(from), seed))
  const part = draw(1 + random.below(8))
  strictEqual(findBytes(bytes, part, from), Buffer.from(bytes).indexOf(part, from))
  const copy = bytes.slice()
  strictEqual(bytesEqual(bytes, copy), true)
  copy[from]! ^= 1
  strictEqual(bytesEqual(bytes, copy), false)
}
