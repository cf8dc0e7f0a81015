/** The table of features and disruptive events, whose cells are filled from coverage marks. */
import { observeMarks } from "../../../src/base/coverageMark.ts"
import { listMarks } from "./marks.ts"

const stripKind = (mark: string): string => mark.slice(mark.indexOf(": ") + 2)

export const EVENTS = listMarks(/^event: /).map(stripKind)
export const FEATURES = listMarks(/^feature: /).map(stripKind)

const toCell = (event: string, other: string): string =>
  (EVENTS.includes(other) ? [event, other].sort() : [event, other]).join(" × ")

export const CELLS = EVENTS.flatMap((event, i) =>
  [...EVENTS.slice(i + 1), ...FEATURES].map((other) => toCell(event, other))
)

/** A feature is in use for this long after one of its marks. */
const IN_USE_MS = 500

export interface Observed {
  /** The cells whose event has struck while the feature was in use, and used again afterward. */
  readonly cells: ReadonlySet<string>
  readonly marks: ReadonlySet<string>
}

/** Observes the marks of one run. Two events meet by the same rule as an event and a feature. */
export const observeRun = async (nowMs: () => number, run: () => unknown): Promise<Observed> => {
  const cells = new Set<string>()
  const marks = new Set<string>()
  const usedMs = new Map<string, number>()
  /** The events that have struck each feature since its last mark. */
  const strikes = new Map<string, Set<string>>()
  const stop = observeMarks((mark) => {
    marks.add(mark)
    const isEvent = mark.startsWith("event: ")
    if (!isEvent && !mark.startsWith("feature: ")) return
    const name = stripKind(mark)
    for (const event of strikes.get(name) ?? []) cells.add(toCell(event, name))
    strikes.delete(name)
    for (const [other, atMs] of isEvent ? usedMs : [])
      if (other !== name && nowMs() - atMs <= IN_USE_MS)
        strikes.set(other, (strikes.get(other) ?? new Set()).add(name))
    usedMs.set(name, nowMs())
  })
  try {
    await run()
  } finally {
    stop()
  }
  return { cells, marks }
}

export const listCells = (event: string, { marks }: Observed): ReadonlyArray<string> =>
  FEATURES.filter((it) => marks.has(`feature: ${it}`)).map((it) => toCell(event, it))
