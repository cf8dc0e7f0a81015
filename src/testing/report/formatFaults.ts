/** A fault that a simulator injected. */
export interface InjectedFault {
  readonly kind: string
  readonly text: string
}

/** The maximum number of faults that are listed in full. A longer list is summarized. */
const LISTED_MAX = 6
const SHOWN_IN_SUMMARY = 5

/**
 * Returns the lines of a report that list the faults, or that count them by kind.
 *
 * @param focus the index of the fault in the middle of a summary, which otherwise shows the end
 */
export const formatFaults = (
  heading: string,
  faults: ReadonlyArray<InjectedFault>,
  focus = faults.length
): ReadonlyArray<string> => {
  if (faults.length === 0) return [`${heading}: none`]
  const lines = faults.map(({ text }) => `  ${text}`)
  if (faults.length <= LISTED_MAX) return [`${heading}:`, ...lines]
  const counts = [...Map.groupBy(faults, ({ kind }) => kind)]
    .sort(([, a], [, b]) => b.length - a.length)
    .map(([kind, { length }]) => `${length} ${kind}`)
  const lastStart = faults.length - SHOWN_IN_SUMMARY
  const start = Math.max(0, Math.min(lastStart, focus - Math.floor(SHOWN_IN_SUMMARY / 2)))
  const end = start + SHOWN_IN_SUMMARY
  const shown =
    start === lastStart ? `The last ${SHOWN_IN_SUMMARY}` : `Faults ${start + 1} to ${end}`
  return [
    `${heading}: ${faults.length} (${counts.join(", ")}). ${shown}:`,
    ...lines.slice(start, end)
  ]
}
