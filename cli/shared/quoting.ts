/**
 * Parses and formats values for CLIs. Input is either preserved exactly or rejected. A value that
 * would be ambiguous on one line is printed with ANSI-C quoting, as in `$'one\ntwo'`, which both
 * bash and {@link split} can read back.
 */
import * as Effect from "effect/Effect"
import { hasInvalidUtf8 } from "../../src/platform-node/files/readText.ts"
import { makeUsageError } from "./errors.ts"

const ESCAPES = new Map([
  ["\n", "\\n"],
  ["\t", "\\t"],
  ["\r", "\\r"],
  ["\\", "\\\\"],
  ["'", "\\'"]
])
const ESCAPED = String.raw`\$'((?:[^'\\]|\\(?:[ntr\\']|x[0-9a-fA-F]{2}))*)'`
const PART = new RegExp(String.raw`(?:${ESCAPED}|(?:\$(?!')|[^ \t\r"'$])+|"[^"]*"|'[^']*')+`, "g")
const QUOTED = new RegExp(`${ESCAPED}|"([^"]*)"|'([^']*)'`, "g")

/**
 * Splits a line into words at spaces and tabs, honoring quotes as a shell does. Returns `undefined`
 * if a quote is unterminated or contains an unknown escape sequence.
 */
export const split = (line: string): ReadonlyArray<string> | undefined => {
  if (/[^ \t\r]/.test(line.replaceAll(PART, ""))) return undefined
  return Array.from(line.matchAll(PART), ([part]) =>
    part.replaceAll(QUOTED, (_, escaped?: string, double?: string, single?: string) =>
      escaped === undefined ? (double ?? single ?? "") : decodeEscapes(escaped)
    )
  )
}

/**
 * Like {@link split}, but fails if the quoting is invalid or a word is not valid UTF-8.
 * @param binaryHint tells the user how to pass data that is not valid UTF-8
 */
export const parseWords = Effect.fnUntraced(function* (line: string, binaryHint?: string) {
  const words = split(line)
  if (words === undefined)
    return yield* makeUsageError("invalid quoting: unterminated quote or unknown escape sequence")
  const problem = findInvalidUtf8(words, binaryHint)
  return problem === undefined ? words : yield* makeUsageError(problem)
})

/** Describes the first argument in which Node.js has replaced invalid bytes, if there is one. */
export const findInvalidUtf8 = (args: ReadonlyArray<string>, binaryHint?: string) => {
  const invalid = args.find(hasInvalidUtf8)
  const hint = binaryHint === undefined ? "" : `; ${binaryHint}`
  return invalid === undefined ? undefined : `invalid UTF-8 in argument "${invalid}"${hint}`
}

/** Decodes at the byte level, because several `\x` escapes can form one UTF-8 character. */
const decodeEscapes = (text: string): string => {
  const chars = Buffer.from(text).toString("latin1")
  const bytes = chars.replaceAll(/\\(?:x(..)|.)/g, (written, hex?: string) =>
    hex === undefined
      ? [...ESCAPES].find(([, it]) => it === written)![0]
      : String.fromCharCode(Number.parseInt(hex, 16))
  )
  return Buffer.from(bytes, "latin1").toString()
}

/**
 * Formats a value for display within one line. The value is quoted only if it contains a control or
 * invisible character, is not valid UTF-8, or could be mistaken for a quoted value or for a marker
 * such as `(nil)`.
 */
export const formatValue = (value: string | Uint8Array): string => {
  const bytes = Buffer.from(value)
  const text = bytes.toString()
  const isText = bytes.equals(Buffer.from(text))
  if (isText && !NEEDS_QUOTING.test(text)) return text
  const encoding = isText ? "utf8" : "latin1"
  const escaped = bytes
    .toString(encoding)
    .replaceAll(
      isText ? NEEDS_ESCAPE : NON_ASCII,
      (char) => ESCAPES.get(char) ?? toHexEscape(char, encoding)
    )
  return `$'${escaped}'`
}
const NEEDS_QUOTING = /^\$'|^\(\w+\)$|[\p{Cc}\p{Zl}\p{Zp}\uFEFF\uFFFD]/u
const NEEDS_ESCAPE = /[\p{Cc}\p{Zl}\p{Zp}\uFEFF\uFFFD'\\]/gu
const NON_ASCII = /[^ -~]|['\\]/g

const toHexEscape = (char: string, encoding: "utf8" | "latin1"): string =>
  Buffer.from(char, encoding).toString("hex").replaceAll(/../g, "\\x$&")
