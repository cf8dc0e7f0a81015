/** Finds what the pointer is at. */
import type { Who } from "../../src/telemetry/eventLog.ts"
import { firstFrom } from "./layout.ts"
import { type Line, lineOf } from "./messageLine.ts"
import type { Scene } from "./paint.ts"
import type { At } from "./run.ts"

export type Picked =
  /** A message or a sign. */
  | { readonly event: At }
  /** The line of a node, and the last event there before the pointer. */
  | { readonly place: Who; readonly after: At }

/** Longest distance, in pixels. */
const NEAR = 6

/** @param x and `y`: pixels of the diagram at its zoom */
export const pick = (scene: Scene, x: number, y: number, zoom: number): Picked | undefined =>
  pickSign(scene, x, y, zoom) ?? pickMessage(scene, x, y, zoom) ?? pickPlace(scene, x, y, zoom)

const pickSign = (
  { run, layout: { stops, ys }, columns }: Scene,
  x: number,
  y: number,
  zoom: number
): Picked | undefined => {
  const first = firstFrom(stops, (at) => ys[at]!, (y - NEAR) / zoom)
  for (const at of stops.slice(first)) {
    if (ys[at]! * zoom > y + NEAR) break
    const { kind, at: place } = run.events[at]!
    if (kind === "fault") return { event: at }
    if (!run.messageOf.has(at) && Math.abs(columns.x(place)! - x) <= NEAR) return { event: at }
  }
  return undefined
}

const pickMessage = (scene: Scene, x: number, y: number, zoom: number): Picked | undefined => {
  let nearest = NEAR
  let picked: Picked | undefined
  for (const message of scene.layout.messages) {
    const line = lineOf(message, scene, zoom)
    if (line === undefined || line.y2 < y - NEAR) continue
    if (line.y1 > y + NEAR) break
    const distance = distanceTo(line, x, y)
    if (distance > nearest) continue
    nearest = distance
    picked = { event: message.arrived ?? message.sent }
  }
  return picked
}

const distanceTo = ({ x1, y1, x2, y2 }: Line, x: number, y: number): number => {
  const [dx, dy] = [x2 - x1, y2 - y1]
  const along = ((x - x1) * dx + (y - y1) * dy) / (dx * dx + dy * dy)
  const part = Math.min(1, Math.max(0, along))
  return Math.hypot(x1 + part * dx - x, y1 + part * dy - y)
}

const pickPlace = (
  { run, layout: { stops, ys }, columns }: Scene,
  x: number,
  y: number,
  zoom: number
): Picked | undefined => {
  const place = columns.nearest(x)
  if (place === undefined) return undefined
  for (let i = firstFrom(stops, (at) => ys[at]!, y / zoom) - 1; i >= 0; i--) {
    if (run.events[stops[i]!]!.at === place) return { place, after: stops[i]! }
  }
  return undefined
}
