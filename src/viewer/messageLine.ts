import type { Columns } from "./columns.ts"
import type { Layout } from "./layout.ts"
import type { Message } from "./records.ts"

/** The length of the short line that represents an undelivered message, in pixels. */
export const STUB_LENGTH = 30

/** A line segment in the diagram's pixel coordinates. */
export interface Line {
  readonly x1: number
  readonly y1: number
  readonly x2: number
  readonly y2: number
}

/** Returns a message's line, or `undefined` if its sender or receiver has no lifeline. */
export const computeLine = (
  { from, to, sent, arrived }: Message,
  { layout: { ys }, columns }: { readonly layout: Layout; readonly columns: Columns },
  zoom: number
): Line | undefined => {
  const [x1, x2] = [columns.x(from), columns.x(to)]
  if (x1 === undefined || x2 === undefined) return undefined
  const y1 = ys[sent]! * zoom
  if (arrived !== undefined) return { x1, y1, x2, y2: ys[arrived]! * zoom }
  return { x1, y1, x2: x1 + Math.sign(x2 - x1) * STUB_LENGTH, y2: y1 + STUB_LENGTH / 3 }
}
