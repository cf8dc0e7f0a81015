import type { ParticipantId } from "../../src/telemetry/eventLog.ts"

/** Room for the times at the left. */
export const AXIS_WIDTH = 76
/** Room for the names at the top. */
export const HEADER_HEIGHT = 30
const CLIENT_WIDTH = 104
const NODE_WIDTH_MIN = 84

/** Where the lines of clients and nodes stand. Nodes share the room that clients leave. */
export class Columns {
  readonly places: ReadonlyArray<ParticipantId>
  readonly width: number
  private readonly xs = new Map<ParticipantId, number>()

  /** @param width of the window; many places make the diagram wider */
  constructor(places: ReadonlyArray<ParticipantId>, width: number) {
    this.places = places
    const nodes = places.filter((place) => typeof place === "number").length
    const left = width - AXIS_WIDTH - CLIENT_WIDTH * (places.length - nodes)
    const node = Math.max(NODE_WIDTH_MIN, left / Math.max(1, nodes))
    let x = AXIS_WIDTH
    for (const place of places) {
      const own = typeof place === "number" ? node : CLIENT_WIDTH
      this.xs.set(place, x + own / 2)
      x += own
    }
    this.width = Math.max(width, x)
  }

  /** Returns `undefined` for a place whose events were not recorded. */
  x(place: ParticipantId): number | undefined {
    return this.xs.get(place)
  }

  nearest(x: number): ParticipantId | undefined {
    const distance = (place: ParticipantId): number => Math.abs(this.xs.get(place)! - x)
    return this.places.toSorted((a, b) => distance(a) - distance(b))[0]
  }
}
