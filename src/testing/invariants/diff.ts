import { jsonOf } from "../../telemetry/json.ts"
import { plainText } from "../linearizability/formatValue.ts"

const TEXT_MAX = 200
/** Characters that a shortened text has before the first difference. */
const BEFORE = 60

/**
 * Names what differs, for example `node 3 answered {bit: true, round: 11}, node 1 {bit: true,
 * round: 10}`. Of long values only the part around the first difference is shown.
 */
export const difference = (one: string, value: unknown, other: string, unlike: unknown): string => {
  const [text, otherText] = [textOf(value), textOf(unlike)]
  let at = 0
  while (at < text.length && text[at] === otherText[at]) at++
  const shown = (all: string): string => {
    if (all.length <= TEXT_MAX) return all
    const from = Math.max(0, Math.min(at - BEFORE, all.length - TEXT_MAX))
    const part = all.slice(from, from + TEXT_MAX)
    return `${from > 0 ? "…" : ""}${part}${from + TEXT_MAX < all.length ? "…" : ""}`
  }
  return `${one} ${shown(text)}, ${other} ${shown(otherText)}`
}

const textOf = (value: unknown): string => {
  try {
    return plainText(value)
  } catch {
    // Messages of proto2 have their defaults in a prototype.
    return plainText(jsonOf(value))
  }
}
