/**
 * A systematic Reed-Solomon erasure code over GF(256): any k of n shards reconstruct the value.
 *
 * The first k shards are slices of the value. At each byte offset, they define a polynomial of
 * degree below k, and shard x contains that polynomial's value at x.
 */

/** The field has 256 elements, and each shard needs its own. */
export const SHARDS_MAX = 256
/** The value is prefixed with its length, so that decoding can remove the padding. */
const LENGTH_BYTES = 4

export interface Shard {
  /** The shard's zero-based position among the n shards. */
  readonly position: number
  readonly data: Uint8Array
}

/** Returns the size of each shard of a value, in bytes. */
export const getShardBytes = (valueBytes: number, k: number): number =>
  Math.ceil((LENGTH_BYTES + valueBytes) / k)

/** Splits a value into n shards of equal size. */
export const encode = (value: Uint8Array, k: number, n: number): Array<Uint8Array> => {
  const size = getShardBytes(value.length, k)
  const padded = new Uint8Array(k * size)
  new DataView(padded.buffer).setUint32(0, value.length)
  padded.set(value, LENGTH_BYTES)
  const slices = Array.from({ length: k }, (_, position) => ({
    position,
    data: padded.subarray(position * size, (position + 1) * size)
  }))
  return Array.from({ length: n }, (_, x) => interpolate(slices, x))
}

/**
 * Reconstructs a value from at least k shards with distinct positions. Shards that do not come from
 * one call to `encode` yield an arbitrary value, but never an exception.
 */
export const decode = (shards: ReadonlyArray<Shard>, k: number): Uint8Array => {
  const points = shards.slice(0, k)
  const size = points[0]!.data.length
  const padded = new Uint8Array(Math.max(k * size, LENGTH_BYTES))
  for (let x = 0; x < k; x++) padded.set(interpolate(points, x).subarray(0, size), x * size)
  const length = new DataView(padded.buffer).getUint32(0)
  return padded.subarray(LENGTH_BYTES, LENGTH_BYTES + length)
}

/** Computes shard x by Lagrange interpolation. Addition and subtraction in GF(256) are both XOR. */
const interpolate = (points: ReadonlyArray<Shard>, x: number): Uint8Array => {
  const known = points.find(({ position }) => position === x)
  if (known !== undefined) return known.data
  const result = new Uint8Array(points[0]!.data.length)
  const products = new Uint8Array(256)
  for (const { position, data } of points) {
    let factor = 1
    for (const { position: other } of points)
      if (other !== position) factor = multiply(factor, divide(x ^ other, position ^ other))
    for (let byte = 0; byte < 256; byte++) products[byte] = multiply(factor, byte)
    for (let i = 0; i < result.length; i++) result[i]! ^= products[data[i] ?? 0]!
  }
  return result
}

// The powers and logarithms of the generator 2, modulo x⁸ + x⁴ + x³ + x² + 1. The powers repeat, so
// that a sum of two logarithms needs no reduction.
const POWERS = new Uint8Array(2 * 255)
const LOGARITHMS = new Uint8Array(256)
for (let exponent = 0, power = 1; exponent < 255; exponent++) {
  POWERS[exponent] = power
  POWERS[exponent + 255] = power
  LOGARITHMS[power] = exponent
  power = (power << 1) ^ (power >= 0x80 ? 0x11d : 0)
}

const multiply = (a: number, b: number): number =>
  a === 0 || b === 0 ? 0 : POWERS[LOGARITHMS[a]! + LOGARITHMS[b]!]!

const divide = (a: number, b: number): number =>
  a === 0 ? 0 : POWERS[LOGARITHMS[a]! + 255 - LOGARITHMS[b]!]!
