/**
 * What a person types to a program, and reads from it: a text stays as it is, or is refused. A text
 * that would look like two lines is shown as `$'one\ntwo'`. Shells such as bash read this form, and
 * so does {@link split}.
 */
import type { DialTlsFiles, ListenTlsFiles } from "./files/tlsFiles.ts"

export { hasInvalidUtf8, readJson } from "./files/readText.ts"
export { type LineSource, makeLineSource, readLines } from "./lines.ts"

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
 * Splits a line at spaces and tabs, as a shell does. Quotes keep what stands in them together.
 * `undefined`: a quote is not closed, or has an unknown escape.
 */
export const split = (line: string): ReadonlyArray<string> | undefined => {
  if (/[^ \t\r]/.test(line.replaceAll(PART, ""))) return undefined
  return Array.from(line.matchAll(PART), ([part]) =>
    part.replaceAll(QUOTED, (_, escaped?: string, double?: string, single?: string) =>
      escaped === undefined ? (double ?? single ?? "") : decodeEscapes(escaped)
    )
  )
}

/** Works on bytes, since several of them can make one character. */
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
 * A value as a part of one line. It is the text itself, except if it has a tab, a line break or
 * another character that cannot be seen, if it is no UTF-8, or if it looks like this form or like
 * the remark of a program, such as `(nil)`.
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

/** PEM files, as the flags of a program name them. */
export interface TlsFlags {
  /** `--ca`: the authorities that this side trusts. */
  readonly ca?: string | undefined
  /** `--cert` and `--cert-key`: the certificate of this side. */
  readonly cert?: string | undefined
  readonly certKey?: string | undefined
  /** `--client-ca`, of a node: all who dial it must show a certificate of these authorities. */
  readonly clientCa?: string | undefined
}

/** The options of `NodeGroup` for these flags. Clients need only `tls`. */
export const toTlsOptions = ({ ca, cert, certKey, clientCa }: TlsFlags) => {
  const dials = (ca ?? cert ?? certKey) !== undefined
  const listens = (cert ?? certKey ?? clientCa) !== undefined
  const tls: DialTlsFiles | undefined = dials ? { ca, cert, key: certKey } : undefined
  // Node groups refuse a certificate without its key, and name what is missing.
  const listenTls = listens ? ({ cert, key: certKey, clientCa } as ListenTlsFiles) : undefined
  return { tls, listenTls }
}
