/**
 * Detects the eight small-order points of the Ed25519 curve. If a public key is one of these
 * points, anyone can forge signatures for that key.
 */
import { fromHex } from "./bytes.ts"

const encodePoint = (first: number, middle: number, last: number): Uint8Array => {
  const bytes = new Uint8Array(32).fill(middle)
  bytes[0] = first
  bytes[31] = last
  return bytes
}
const ORDER_8 = "26e8958fc2b227b045c3f489f2ef98f0d5dfac05d3c63339b13802886d53fc05"
const MINUS_ORDER_8 = "c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a"

/**
 * Every encoding of the y coordinate of a small-order point. An encoded point also stores the sign
 * of x in its top bit, which {@link isSmallOrder} ignores.
 */
const SMALL_ORDER_Y: ReadonlyArray<Uint8Array> = [
  encodePoint(0, 0, 0),
  encodePoint(1, 0, 0),
  encodePoint(0xec, 0xff, 0x7f),
  // The non-canonical encodings of 0 and 1, which are not reduced modulo 2^255 - 19.
  encodePoint(0xed, 0xff, 0x7f),
  encodePoint(0xee, 0xff, 0x7f),
  fromHex(ORDER_8)!,
  fromHex(MINUS_ORDER_8)!
]

/** @param bytes a public key, or a signature, whose first 32 bytes also encode a point */
export const isSmallOrder = (bytes: Uint8Array): boolean => {
  for (const y of SMALL_ORDER_Y) {
    let at = 0
    while (at < 31 && bytes[at] === y[at]) at++
    if (at === 31 && bytes.length > 31 && (bytes[31]! & 0x7f) === y[31]) return true
  }
  return false
}
