/** Parses and formats command-line values. Keys and values are UTF-8, or base64 for binary data. */
import * as GlobalFlag from "effect/cli/GlobalFlag"
import * as Effect from "effect/Effect"
import { makeUsageError } from "../../../../cli/shared/errors.ts"
import { booleanFlag } from "../../../../cli/shared/flags.ts"
import { formatValue, parseWords } from "../../../../cli/shared/quoting.ts"
import { ZERO_REVISION } from "../client.ts"
import { toBytes } from "../commands.ts"

const Base64 = GlobalFlag.Setting("base64")({
  flag: booleanFlag("base64", "Read and print keys and values in base64")
})
export const Json = GlobalFlag.Setting("json")({
  flag: booleanFlag("json", "Print each result as a line of JSON, with base64 keys and values")
})
export const OUTPUT_FLAGS = [Base64, Json] as const

export const parseBytes = Effect.fnUntraced(function* (text: string) {
  if (yield* Base64) {
    const bytes = Buffer.from(text, "base64")
    return bytes.toString("base64") === text
      ? bytes
      : yield* makeUsageError(`invalid base64 "${text}": expected padded base64, such as aGk=`)
  }
  return toBytes(text)
})

/** Parses the output of `formatRevision`, or "0", which precedes every store's first revision. */
export const parseRevision = Effect.fnUntraced(function* (text: string) {
  const [, revision, clusterId] = /^([1-9]\d*)@(\w+)$/.exec(text) ?? []
  if (text === "0") return ZERO_REVISION
  if (revision === undefined || clusterId === undefined) {
    const hint = "expected 0, or NUMBER@CLUSTER as printed by the watch command"
    return yield* makeUsageError(`invalid revision "${text}": ${hint}`)
  }
  return { revision: BigInt(revision), clusterId }
})

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true })

/** Formats a value without quoting or escaping. */
export const formatRaw = Effect.fnUntraced(function* (bytes: Uint8Array) {
  const base64 = Buffer.from(bytes).toString("base64")
  if (yield* Base64) return base64
  return yield* Effect.try({
    try: () => utf8.decode(bytes),
    catch: () => makeUsageError(`invalid UTF-8 in value (base64: ${base64}); use --base64`)
  })
})

/** Formats arbitrary bytes so that they can be embedded in a line. */
export const formatEscaped = Effect.fnUntraced(function* (bytes: Uint8Array) {
  return (yield* Base64) ? Buffer.from(bytes).toString("base64") : formatValue(bytes)
})

export const BINARY_HINT = "use --base64"

/** Splits a line, or the value of a flag that contains several words, into arguments. */
export const splitArgs = (line: string) => parseWords(line, BINARY_HINT)
