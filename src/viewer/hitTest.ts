/** Finds the marker, message or lifeline under the pointer. */
import type { ParticipantId } from "../telemetry/eventLog.ts"
import { findLowerBound } from "./layout.ts"
import { computeLine, type Line } from "./messageLine.ts"
import type { Scene } from "./paint.ts"
import type { EventIndex } from "./records.ts"

export type Hit =
  /** The pointer is on a message or a marker. */
  | { readonly event: EventIndex }
  /** The pointer is on a node's timeline; `after` is that node's last event before the pointer. */
  | { readonly place: ParticipantId; readonly after: EventIndex }

/** The maximum distance between the pointer and its target, in pixels. */
const HIT_RADIUS = 6

/** Returns the target at `x` and `y`, which are pixel coordinates in the zoomed diagram. */
export const hitTest = (scene: Scene, x: number, y: number, zoom: number): Hit | undefined =>
  hitTestMarker(scene, x, y, zoom) ??
  hitTestMessage(scene, x, y, zoom) ??
  hitTestLifeline(scene, x, y, zoom)

const hitTestMarker = (
  { run, layout: { stops, ys }, columns }: Scene,
  x: number,
  y: number,
  zoom: number
): Hit | undefined => {
  const first = findLowerBound(stops, (at) => ys[at]!, (y - HIT_RADIUS) / zoom)
  for (const at of stops.slice(first)) {
    if (ys[at]! * zoom > y + HIT_RADIUS) break
    const { kind, at: place } = run.events[at]!
    if (kind === "fault" || kind === "violation") return { event: at }
    if (!run.messageOf.has(at) && Math.abs(columns.x(place)! - x) <= HIT_RADIUS)
      return { event: at }
  }
  return undefined
}

const hitTestMessage = (scene: Scene, x: number, y: number, zoom: number): Hit | undefined => {
  let nearest = HIT_RADIUS
  let picked: Hit | undefined
  for (const message of scene.layout.messages) {
    const line = computeLine(message, scene, zoom)
    if (line === undefined || line.y2 < y - HIT_RADIUS) continue
    if (line.y1 > y + HIT_RADIUS) break
    const distance = distanceToLine(line, x, y)
    if (distance > nearest) continue
    nearest = distance
    picked = { event: message.arrived ?? message.sent }
  }
  return picked
}

const distanceToLine = ({ x1, y1, x2, y2 }: Line, x: number, y: number): number => {
  const [dx, dy] = [x2 - x1, y2 - y1]
  const along = ((x - x1) * dx + (y - y1) * dy) / (dx * dx + dy * dy)
  const part = Math.min(1, Math.max(0, along))
  return Math.hypot(x1 + part * dx - x, y1 + part * dy - y)
}

const hitTestLifeline = (
  { run, layout: { stops, ys }, columns }: Scene,
  x: number,
  y: number,
  zoom: number
): Hit | undefined => {
  const place = columns.nearest(x)
  if (place === undefined) return undefined
  for (let i = findLowerBound(stops, (at) => ys[at]!, y / zoom) - 1; i >= 0; i--) {
    if (run.events[stops[i]!]!.at === place) return { place, after: stops[i]! }
  }
  return undefined
}
