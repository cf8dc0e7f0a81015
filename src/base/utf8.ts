/** UTF-8 helpers built on `TextEncoder` and `TextDecoder`, which every runtime provides. */

// The pure core is compiled without DOM or Node.js types, so it declares these globals itself.
declare const TextEncoder: new () => {
  readonly encode: (text: string) => Uint8Array
  readonly encodeInto: (text: string, into: Uint8Array) => { read: number; written: number }
}
declare const TextDecoder: new (
  label: string,
  options: object
) => { readonly decode: (bytes: Uint8Array) => string }

export const encoder = new TextEncoder()
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true })

/** Below this length, a loop over ASCII is faster than calling the native encoder or decoder. */
export const SHORT_STRING_LENGTH = 256

export const getUtf8Length = (text: string): number => encoder.encode(text).length

const ELLIPSIS_BYTES = 3

/**
 * Shortens `text` if its UTF-8 encoding exceeds `bytesMax` bytes. A shortened text ends with an
 * ellipsis, which counts toward the limit, so truncating it again changes nothing.
 */
export const truncateUtf8 = (text: string, bytesMax: number): string => {
  const countFitting = (bytes: number) => encoder.encodeInto(text, new Uint8Array(bytes)).read
  if (countFitting(bytesMax) === text.length) return text
  return `${text.slice(0, countFitting(bytesMax - ELLIPSIS_BYTES))}…`
}

/** A reusable array of character codes for each length below {@link SHORT_STRING_LENGTH}. */
const codesByLength = Array.from<Array<number> | undefined>({ length: SHORT_STRING_LENGTH })
/**
 * A direct-mapped cache of very short strings, most of which are property names. V8 must look up a
 * new string in its string table before it can use that string as a key.
 */
const names: Array<string> = new Array(1024).fill("")
const NAME_LENGTH_MAX = 12

/** Creates the string in one call. Appending characters would allocate a rope node for each. */
const decodeAscii = (bytes: Uint8Array, start: number, length: number): string | undefined => {
  const codes = (codesByLength[length] ??= Array.from({ length }, () => 0))
  let hash = length
  for (let i = 0; i < length; i++) {
    const code = bytes[start + i]!
    if (code >= 0x80) return undefined
    codes[i] = code
    hash = (31 * hash + code) & (names.length - 1)
  }
  if (length > NAME_LENGTH_MAX) return String.fromCharCode(...codes)
  const cached = names[hash]!
  let isHit = cached.length === length
  for (let i = 0; isHit && i < length; i++) isHit = cached.charCodeAt(i) === codes[i]
  if (!isHit) names[hash] = String.fromCharCode(...codes)
  return names[hash]
}

/** Decodes a range of bytes. Returns `undefined` if they are not valid UTF-8. */
export const decodeUtf8 = (bytes: Uint8Array, start: number, end: number): string | undefined => {
  const length = end - start
  const ascii = length < SHORT_STRING_LENGTH ? decodeAscii(bytes, start, length) : undefined
  if (ascii !== undefined) return ascii
  try {
    return decoder.decode(bytes.subarray(start, end))
  } catch {
    return undefined
  }
}
