import { toBoundedJson } from "../../telemetry/json.ts"
import { formatCanonical } from "../linearizability/formatValue.ts"

const TEXT_MAX = 200
/** Characters that a shortened text has before the first difference. */
const CONTEXT_CHARS = 60

/**
 * Names what differs, for example `node 3 answered {bit: true, round: 11}, node 1 {bit: true,
 * round: 10}`. Of long values only the part around the first difference is shown.
 */
export const formatDiff = (one: string, value: unknown, other: string, unlike: unknown): string => {
  const [text, otherText] = [stringify(value), stringify(unlike)]
  let at = 0
  while (at < text.length && text[at] === otherText[at]) at++
  const shown = (all: string): string => {
    if (all.length <= TEXT_MAX) return all
    const from = Math.max(0, Math.min(at - CONTEXT_CHARS, all.length - TEXT_MAX))
    const part = all.slice(from, from + TEXT_MAX)
    return `${from > 0 ? "…" : ""}${part}${from + TEXT_MAX < all.length ? "…" : ""}`
  }
  return `${one} ${shown(text)}, ${other} ${shown(otherText)}`
}

const stringify = (value: unknown): string => {
  try {
    return formatCanonical(value)
  } catch {
    // Messages of proto2 have their defaults in a prototype.
    return formatCanonical(toBoundedJson(value))
  }
}
