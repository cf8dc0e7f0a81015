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

/** Decodes a range of bytes. Returns `undefined` if they are not valid UTF-8. */
export const decodeUtf8 = (bytes: Uint8Array, start: number, end: number): string | undefined => {
  let text = ""
  let at = end - start < SHORT_STRING_LENGTH ? start : end + 1
  for (; at < end && bytes[at]! < 0x80; at++) text += String.fromCharCode(bytes[at]!)
  if (at === end) return text
  try {
    return decoder.decode(bytes.subarray(start, end))
  } catch {
    return undefined
  }
}
