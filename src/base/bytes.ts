const HEX: ReadonlyArray<string> = Array.from({ length: 256 }, (_, byte) =>
  byte.toString(16).padStart(2, "0")
)

/** Returns lower-case hexadecimal digits. */
export const toHex = (bytes: Uint8Array): string => {
  let text = ""
  for (let i = 0; i < bytes.length; i++) text += HEX[bytes[i]!]!
  return text
}

/** Reads the text of {@link toHex}. Returns `undefined` for any other text. */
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

/** Returns a negative number if there is no digit. */
const parseHexDigit = (hex: string, at: number): number => {
  const code = hex.charCodeAt(at)
  if (code >= 0x30 && code <= 0x39) return code - 0x30
  return code >= 0x61 && code <= 0x66 ? code - 0x57 : -1000
}

/** An empty array to share: nobody can write into it. */
export const NO_BYTES: Uint8Array = new Uint8Array(0)

export const bytesEqual = (a: Uint8Array, b: Uint8Array): boolean => {
  if (a === b) return true
  if (a.length !== b.length) return false
  let at = 0
  if (a.length >= WORDS_BYTES_MIN) {
    const one = new DataView(a.buffer, a.byteOffset, a.length)
    const other = new DataView(b.buffer, b.byteOffset, b.length)
    while (at + 4 <= a.length && one.getInt32(at, true) === other.getInt32(at, true)) at += 4
  }
  for (; at < a.length; at++) if (a[at] !== b[at]) return false
  return true
}
/** For fewer bytes, a view of their words costs more than it saves. */
export const WORDS_BYTES_MIN = 256

/** Takes the same time whichever byte differs, so that nobody can guess a secret byte by byte. */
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

/** Writes a whole number into `length` bytes, big endian. */
export const toBigEndian = (value: number, length: number): Uint8Array => {
  const bytes = new Uint8Array(length)
  for (let i = length - 1, rest = value; i >= 0; i--, rest = Math.floor(rest / 256)) {
    bytes[i] = rest % 256
  }
  return bytes
}

export const concatBytes = (...parts: ReadonlyArray<Uint8Array>): Uint8Array => concatAll(parts)

/** The bytes of all parts together. */
export const sumLengths = (parts: ReadonlyArray<Uint8Array>): number =>
  parts.reduce((sum, part) => sum + part.length, 0)

/** For many parts: a call takes only some thousand arguments. */
export const concatAll = (parts: ReadonlyArray<Uint8Array>): Uint8Array => {
  const whole = new Uint8Array(sumLengths(parts))
  let at = 0
  for (const part of parts) {
    whole.set(part, at)
    at += part.length
  }
  return whole
}
