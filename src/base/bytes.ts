/** Helpers that convert, compare and concatenate byte arrays in any JavaScript runtime. */
import { NATIVE_BYTES_MIN, NativeBuffer } from "./native.ts"

const HEX: ReadonlyArray<string> = Array.from({ length: 256 }, (_, byte) =>
  byte.toString(16).padStart(2, "0")
)

/** Encodes bytes as lowercase hexadecimal. */
export const toHex = (bytes: Uint8Array): string => {
  let text = ""
  for (let i = 0; i < bytes.length; i++) text += HEX[bytes[i]!]!
  return text
}

/** Decodes lowercase hexadecimal. Returns `undefined` for any other string. */
export const fromHex = (hex: string): Uint8Array | undefined => {
  if (hex.length % 2 !== 0) return undefined
  const bytes = new Uint8Array(hex.length / 2)
  for (let i = 0; i < bytes.length; i++) {
    const byte = 16 * parseHexDigit(hex, 2 * i) + parseHexDigit(hex, 2 * i + 1)
    if (byte < 0) return undefined
    bytes[i] = byte
  }
  return bytes
}

/** Returns -1000 for an invalid digit, so that the byte is negative whatever its other digit is. */
const parseHexDigit = (hex: string, at: number): number => {
  const code = hex.charCodeAt(at)
  if (code >= 0x30 && code <= 0x39) return code - 0x30
  return code >= 0x61 && code <= 0x66 ? code - 0x57 : -1000
}

/** An empty array, which is safe to share because it cannot be modified. */
export const NO_BYTES: Uint8Array = new Uint8Array(0)

export const bytesEqual = (a: Uint8Array, b: Uint8Array): boolean => {
  if (a === b) return true
  if (a.length !== b.length) return false
  if (a.length >= NATIVE_BYTES_MIN && NativeBuffer !== undefined)
    return NativeBuffer.compare(a, b) === 0
  for (let at = 0; at < a.length; at++) if (a[at] !== b[at]) return false
  return true
}

/** Returns the offset of the first occurrence of a non-empty `part` at or after `from`, or -1. */
export const findBytes = (bytes: Uint8Array, part: Uint8Array, from = 0): number => {
  if (bytes.length - from >= NATIVE_SEARCH_BYTES_MIN && NativeBuffer !== undefined)
    return NativeBuffer.from(bytes.buffer, bytes.byteOffset, bytes.length).indexOf(part, from)
  for (let at = bytes.indexOf(part[0]!, from); at >= 0; at = bytes.indexOf(part[0]!, at + 1)) {
    let matched = 1
    while (matched < part.length && bytes[at + matched] === part[matched]) matched++
    if (matched === part.length) return at
  }
  return -1
}
/** A native search has a higher fixed cost than other native calls, because it needs a `Buffer`. */
const NATIVE_SEARCH_BYTES_MIN = 512

/** Compares in constant time, so that an attacker cannot guess a secret one byte at a time. */
export const timingSafeEqual = (a: Uint8Array, b: Uint8Array): boolean => {
  if (a.length !== b.length) return false
  let differs = 0
  for (let i = 0; i < a.length; i++) differs |= a[i]! ^ b[i]!
  return differs === 0
}

export const encodeAscii = (text: string): Uint8Array => {
  const bytes = new Uint8Array(text.length)
  for (let i = 0; i < bytes.length; i++) bytes[i] = text.charCodeAt(i)
  return bytes
}

/** Encodes a non-negative integer as `length` big-endian bytes. */
export const toBigEndian = (value: number, length: number): Uint8Array => {
  const bytes = new Uint8Array(length)
  writeBigEndian(bytes, 0, value, length)
  return bytes
}

/** Like {@link toBigEndian}, but writes at offset `at`, and returns the offset after the value. */
export const writeBigEndian = (
  bytes: Uint8Array,
  at: number,
  value: number,
  length: number
): number => {
  for (let i = length - 1, rest = value; i >= 0; i--, rest = Math.floor(rest / 256))
    bytes[at + i] = rest & 0xff
  return at + length
}

export const concatBytes = (...parts: ReadonlyArray<Uint8Array>): Uint8Array => concatAll(parts)

export const sumLengths = (parts: ReadonlyArray<Uint8Array>): number =>
  parts.reduce((sum, part) => sum + part.length, 0)

/**
 * Like {@link concatBytes}, but for more parts than fit in a function's argument list.
 *
 * @param allocate returns the array to fill, which by default has its own buffer
 */
export const concatAll = (
  parts: ReadonlyArray<Uint8Array>,
  allocate?: (length: number) => Uint8Array
): Uint8Array => {
  const length = sumLengths(parts)
  const result = allocate?.(length) ?? new Uint8Array(length)
  let at = 0
  for (const part of parts) {
    result.set(part, at)
    at += part.length
  }
  return result
}
