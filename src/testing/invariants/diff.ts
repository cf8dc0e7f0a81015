import { toBoundedJson } from "../../telemetry/json.ts"
import { formatCanonical } from "../linearizability/formatValue.ts"

const TEXT_MAX = 200
/** The number of characters that an excerpt includes before the first difference. */
const CONTEXT_CHARS = 60

/**
 * Formats two labeled values for comparison, as in `logged {round: 11}, sent {round: 10}`. A long
 * value is shortened to an excerpt around the first difference.
 */
export const formatDiff = (
  label: string,
  value: unknown,
  otherLabel: string,
  otherValue: unknown
): string => {
  const [text, otherText] = [stringify(value), stringify(otherValue)]
  let at = 0
  while (at < text.length && text[at] === otherText[at]) at++
  const excerpt = (fullText: string): string => {
    if (fullText.length <= TEXT_MAX) return fullText
    const from = Math.max(0, Math.min(at - CONTEXT_CHARS, fullText.length - TEXT_MAX))
    const part = fullText.slice(from, from + TEXT_MAX)
    return `${from > 0 ? "…" : ""}${part}${from + TEXT_MAX < fullText.length ? "…" : ""}`
  }
  return `${label} ${excerpt(text)}, ${otherLabel} ${excerpt(otherText)}`
}

export const stringify = (value: unknown): string => {
  try {
    return formatCanonical(value)
  } catch {
    // A proto2 message keeps its defaults in a prototype, so it is not plain data.
    return formatCanonical(toBoundedJson(value))
  }
}
