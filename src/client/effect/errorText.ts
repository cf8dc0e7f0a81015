/** Keeps the message of an error that concerns many nodes on one line of bounded length. */

const NODES_SHOWN_MAX = 16
const DETAIL_SHOWN_MAX = 200

/** Formats the first entries of a list with one entry per node, and counts the omitted entries. */
export const listNodes = <A>(
  entries: ReadonlyArray<A>,
  format: (entry: A) => string
): ReadonlyArray<string> => {
  const shown = entries.slice(0, NODES_SHOWN_MAX).map(format)
  const omitted = entries.length - shown.length
  return omitted > 0 ? [...shown, `and ${omitted} more`] : shown
}

/** Truncates a peer's untrusted string and replaces its line breaks and control characters. */
export const toSingleLine = (text: string): string => {
  const truncated = text.length > DETAIL_SHOWN_MAX ? `${text.slice(0, DETAIL_SHOWN_MAX)}…` : text
  return truncated.replaceAll(/[\u0000-\u001f\u007f-\u009f\u2028\u2029]+/g, " ")
}
