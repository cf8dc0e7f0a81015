import type { Who } from "../../src/telemetry/eventLog.ts"

/** Room for the times at the left. */
export const AXIS = 76
/** Room for the names at the top. */
export const HEADER = 30
const CLIENT = 104
const NODE_MIN = 84

/** Where the lines of clients and nodes stand. Nodes share the room that clients leave. */
export class Columns {
  readonly places: ReadonlyArray<Who>
  readonly width: number
  private readonly xs = new Map<Who, number>()

  /** @param width of the window; many places make the diagram wider */
  constructor(places: ReadonlyArray<Who>, width: number) {
    this.places = places
    const nodes = places.filter((place) => typeof place === "number").length
    const left = width - AXIS - CLIENT * (places.length - nodes)
    const node = Math.max(NODE_MIN, left / Math.max(1, nodes))
    let x = AXIS
    for (const place of places) {
      const own = typeof place === "number" ? node : CLIENT
      this.xs.set(place, x + own / 2)
      x += own
    }
    this.width = Math.max(width, x)
  }

  /** Returns `undefined` for a place whose events were not recorded. */
  x(place: Who): number | undefined {
    return this.xs.get(place)
  }

  nearest(x: number): Who | undefined {
    const distance = (place: Who): number => Math.abs(this.xs.get(place)! - x)
    return this.places.toSorted((a, b) => distance(a) - distance(b))[0]
  }
}
