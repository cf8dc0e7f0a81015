import type { ParticipantId } from "../telemetry/eventLog.ts"

/** The width of the time axis on the left, in pixels. */
export const AXIS_WIDTH = 76
/** The height of the row of participant names, in pixels. */
export const HEADER_HEIGHT = 30
const CLIENT_WIDTH = 104
const NODE_WIDTH_MIN = 84

/**
 * The horizontal positions of the participants' lifelines. Clients have a fixed width, and nodes
 * share the remaining space.
 */
export class Columns {
  readonly participants: ReadonlyArray<ParticipantId>
  readonly width: number
  private readonly xs = new Map<ParticipantId, number>()

  /** @param width the viewport width, which the diagram exceeds if there are many participants */
  constructor(places: ReadonlyArray<ParticipantId>, width: number) {
    this.participants = places
    const nodes = places.filter((place) => typeof place === "number").length
    const remainingWidth = width - AXIS_WIDTH - CLIENT_WIDTH * (places.length - nodes)
    const nodeWidth = Math.max(NODE_WIDTH_MIN, remainingWidth / Math.max(1, nodes))
    let x = AXIS_WIDTH
    for (const place of places) {
      const columnWidth = typeof place === "number" ? nodeWidth : CLIENT_WIDTH
      this.xs.set(place, x + columnWidth / 2)
      x += columnWidth
    }
    this.width = Math.max(width, x)
  }

  /** Returns `undefined` for a participant whose events were not recorded. */
  x(place: ParticipantId): number | undefined {
    return this.xs.get(place)
  }

  nearest(x: number): ParticipantId | undefined {
    const distance = (place: ParticipantId): number => Math.abs(this.xs.get(place)! - x)
    return this.participants.toSorted((a, b) => distance(a) - distance(b))[0]
  }
}
