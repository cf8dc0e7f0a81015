/** The CRC-32 of zlib and Ethernet. It detects accidental corruption, but not tampering. */
import { NATIVE_BYTES_MIN, nativeCrc32 } from "./native.ts"

const POLYNOMIAL = 0xedb8_8320

const TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ POLYNOMIAL : crc >>> 1
  return crc
})

/**
 * Returns the checksum of `bytes` from `start` to `end`.
 *
 * @param seed the checksum of the preceding bytes, to compute a checksum incrementally
 */
export const crc32 = (bytes: Uint8Array, start: number, end: number, seed = 0): number => {
  if (end - start >= NATIVE_BYTES_MIN && nativeCrc32 !== undefined)
    return nativeCrc32(bytes.subarray(start, end), seed >>> 0)
  let crc = ~seed
  for (let at = start; at < end; at++) crc = (crc >>> 8) ^ TABLE[(crc ^ bytes[at]!) & 0xff]!
  return ~crc >>> 0
}
