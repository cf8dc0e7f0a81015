import { toBoundedJson } from "../../telemetry/json.ts"
import { formatCanonical } from "../linearizability/formatValue.ts"

const TEXT_MAX = 200
/** The number of characters that an excerpt includes before the first difference. */
const CONTEXT_CHARS = 60

/**
 * Describes two labeled values that differ, as in `logged {round: 11}, sent {round: 10}`. The
 * result is part of a violation.
 */
export const contrast = (label: string, value: unknown, otherLabel: string, other: unknown) => {
  const detail = `${label} ${excerpt(value, other)}, ${otherLabel} ${excerpt(other, value)}`
  return { detail, values: [value, other] as const }
}

/** Formats a value. A long value is shortened to the part around its first difference. */
export const excerpt = (value: unknown, other: unknown): string => {
  const [text, otherText] = [stringify(value), stringify(other)]
  if (text.length <= TEXT_MAX) return text
  let at = 0
  while (at < text.length && text[at] === otherText[at]) at++
  const from = Math.max(0, Math.min(at - CONTEXT_CHARS, text.length - TEXT_MAX))
  const part = text.slice(from, from + TEXT_MAX)
  return `${from > 0 ? "…" : ""}${part}${from + TEXT_MAX < text.length ? "…" : ""}`
}

export const stringify = (value: unknown): string => {
  try {
    return formatCanonical(value)
  } catch {
    // A proto2 message keeps its defaults in a prototype, so it is not plain data.
    return formatCanonical(toBoundedJson(value))
  }
}
