/**
 * Draws the diagram on a canvas or an SVG pen. A run can contain far too many messages to draw at
 * once, so only the viewport is painted, with less detail when it is dense.
 */
import type { LoggedEvent, ParticipantId } from "../telemetry/eventLog.ts"
import { AXIS_WIDTH, type Columns, HEADER_HEIGHT } from "./columns.ts"
import { placeLabels } from "./labels.ts"
import { findLowerBound, getMessageGroup, type Layout } from "./layout.ts"
import { computeLine, type Line, STUB_LENGTH } from "./messageLine.ts"
import {
  type EventOf,
  formatActorName,
  formatMessageName,
  formatMs,
  getInstanceKey
} from "./names.ts"
import type { Call, EventIndex, Message } from "./records.ts"
import type { Run } from "./run.ts"
import { type Pen, SvgPath, SvgPen } from "./svgPen.ts"

/** The page's colors, as defined by its style sheet. */
export interface Theme {
  readonly ink: string
  readonly muted: string
  readonly line: string
  readonly place: string
  readonly surface: string
  readonly bad: string
  readonly accent: string
  /** The color of each message group. */
  readonly groups: ReadonlyMap<string, string>
}

/** The visible part of the diagram, in CSS pixels. */
export interface Viewport {
  readonly left: number
  readonly top: number
  readonly width: number
  readonly height: number
  readonly zoom: number
}

export interface Scene {
  readonly run: Run
  readonly layout: Layout
  readonly columns: Columns
  readonly theme: Theme
  /** The event that is selected or pointed at. */
  readonly focus: EventIndex | undefined
}

/** Above this many visible messages, markers would hide the lines, so only failures get one. */
const MARKERS_MAX = 1000
/** In a dense diagram, a message that descends by fewer pixels than this is drawn horizontally. */
const FLAT = 3
/** Below this zoom, faults and arrows have no labels. */
const LABEL_ZOOM_MIN = 0.5
/** The space that a label needs to the right of its marker. */
const LABEL_WIDTH = 100
const BANNER_HEIGHT = 38

export class Painter {
  private readonly visibleMessages: ReadonlyArray<Message>
  private readonly isDense: boolean
  private readonly to: Pen
  private readonly scene: Scene
  private readonly view: Viewport

  constructor(to: Pen, scene: Scene, view: Viewport) {
    this.to = to
    this.scene = scene
    this.view = view
    this.visibleMessages = this.findVisibleMessages()
    this.isDense = this.visibleMessages.length > MARKERS_MAX
  }

  paint(): void {
    const { to, view } = this
    to.fillStyle = this.scene.theme.surface
    to.fillRect(0, 0, view.width, view.height)
    to.save()
    to.translate(-view.left, 0)
    to.lineWidth = 1
    this.drawAxis()
    this.drawLifelines()
    this.drawMessages()
    this.drawCalls()
    this.drawValues()
    this.drawMarkers()
    this.drawViolation()
    this.drawFocus()
    to.restore()
    this.drawHeader()
  }

  /** Converts a y coordinate from the layout to the viewport. */
  private toViewportY(y: number): number {
    return y * this.view.zoom - this.view.top + HEADER_HEIGHT
  }
  private y(at: EventIndex): number {
    return this.toViewportY(this.scene.layout.ys[at]!)
  }
  private x(place: ParticipantId): number {
    return this.scene.columns.x(place) ?? Number.NaN
  }
  /** Returns the selectable events in the viewport. */
  private findVisibleEvents(): ReadonlyArray<EventIndex> {
    const { stops, ys } = this.scene.layout
    const { top, height, zoom } = this.view
    const first = findLowerBound(stops, (at) => ys[at]!, (top - HEADER_HEIGHT - STUB_LENGTH) / zoom)
    const last = findLowerBound(stops, (at) => ys[at]!, (top + height) / zoom)
    return stops.slice(first, last)
  }

  private drawText(text: string, x: number, y: number, color: string): void {
    const { to } = this
    to.lineWidth = 3
    to.strokeStyle = this.scene.theme.surface
    to.strokeText(text, x, y)
    to.fillStyle = color
    to.fillText(text, x, y)
    to.lineWidth = 1
  }

  private drawAxis(): void {
    const { to, view } = this
    const { layout, theme, columns, run } = this.scene
    to.font = "12px system-ui, sans-serif"
    to.textAlign = "right"
    let nextFreeY = HEADER_HEIGHT + 10
    const from = findLowerBound(layout.timestamps, ({ y }) => y, view.top / view.zoom)
    for (const { atMs, y: height } of layout.timestamps.slice(from)) {
      const y = this.toViewportY(height)
      if (y > view.height) break
      if (y < nextFreeY) continue
      nextFreeY = y + 44
      to.fillStyle = theme.line
      to.fillRect(AXIS_WIDTH - 8, Math.round(y), columns.width - AXIS_WIDTH, 1)
      to.fillStyle = theme.muted
      to.fillText(formatMs(atMs - run.beganMs), AXIS_WIDTH - 14, y + 4)
    }
  }

  /** Draws each participant's lifeline, which is dashed while a node is down. */
  private drawLifelines(): void {
    const { to, view } = this
    const { layout, columns, theme } = this.scene
    const bottom = this.toViewportY(layout.height)
    to.fillStyle = theme.place
    for (const place of columns.participants)
      to.fillRect(this.x(place) - 0.5, HEADER_HEIGHT, 1.5, bottom)
    to.setLineDash([2, 5])
    for (const { participant, from, until } of layout.pauses) {
      const [x, y] = [this.x(participant), this.toViewportY(from)]
      const end = until === undefined ? bottom : this.toViewportY(until)
      if (end < HEADER_HEIGHT || y > view.height) continue
      to.fillStyle = theme.surface
      to.fillRect(x - 2, y, 4, end - y)
      to.strokeStyle = theme.bad
      to.beginPath()
      to.moveTo(x, y)
      to.lineTo(x, end)
      to.stroke()
    }
    to.setLineDash([])
  }

  private findVisibleMessages(): ReadonlyArray<Message> {
    const seen: Array<Message> = []
    for (const message of this.scene.layout.messages) {
      if (this.y(message.sent) > this.view.height) break
      if (this.y(message.arrived ?? message.sent) > -STUB_LENGTH) seen.push(message)
    }
    return seen
  }

  private drawMessages(): void {
    const { run, theme } = this.scene
    // Reversing the legend's order draws requests and phase messages on top of replies.
    const groups = [...theme.groups].reverse()
    const byGroup = new Map(groups.map(([group]) => [group, [] as Array<Message>]))
    for (const message of this.isDense ? this.distinct() : this.visibleMessages) {
      byGroup.get(getMessageGroup(run.events[message.sent]!) ?? "")?.push(message)
    }
    for (const [group, color] of groups) this.drawArrows(byGroup.get(group)!, color)
  }

  /** Labels the arrows with the values of their messages. */
  private drawValues(): void {
    const { run, theme } = this.scene
    if (this.isDense || this.view.zoom < LABEL_ZOOM_MIN) return
    this.to.font = "11px ui-monospace, monospace"
    this.to.textAlign = "center"
    for (const { message, text, x, y } of placeLabels(run, this.visibleMessages, (it) =>
      this.line(it)
    )) {
      const group = getMessageGroup(run.events[message.sent]!) ?? ""
      this.drawText(text, x, y + 4, theme.groups.get(group) ?? theme.ink)
    }
  }

  /** Draws a banner at the violation, and circles the last result of each node that it names. */
  private drawViolation(): void {
    const { to, view } = this
    const { run, layout, columns, theme } = this.scene
    if (run.violation === undefined || Number.isNaN(layout.ys[run.violation.index]!)) return
    const { index, property, detail, nodes, failingCall, cause } = run.violation
    // When the diagram is zoomed out, the banner would extend beyond its end.
    const y = Math.min(this.y(index), this.toViewportY(layout.height) - BANNER_HEIGHT)
    to.strokeStyle = theme.bad
    to.lineWidth = 2
    for (const node of nodes) {
      const result = layout.stops.findLast((at) => {
        const event = run.events[at]!
        if (event.at !== node || (event.kind !== "final" && event.kind !== "decided")) return false
        return (cause ?? failingCall)?.instances.has(getInstanceKey(event)!) ?? true
      })
      if (result === undefined) continue
      to.beginPath()
      to.arc(this.x(node), this.y(result), 11, 0, 2 * Math.PI)
      to.stroke()
    }
    to.lineWidth = 1
    to.fillStyle = theme.bad
    to.fillRect(0, y - 2, columns.width, BANNER_HEIGHT)
    to.fillStyle = theme.surface
    to.textAlign = "left"
    to.font = "600 12px system-ui, sans-serif"
    to.fillText(`Violated property: ${property}`, view.left + 12, y + 12)
    to.font = "12px system-ui, sans-serif"
    to.fillText(detail, view.left + 12, y + 28)
  }

  /** Returns the visible messages, omitting those that would be drawn on top of each other. */
  private distinct(): ReadonlyArray<Message> {
    const taken = new Set<string>()
    return this.visibleMessages.filter(({ from, to, sent, arrived }) => {
      const key = `${from} ${to} ${Math.round(this.y(sent) / 2)} ${arrived === undefined}`
      return !taken.has(key) && taken.add(key)
    })
  }

  /** Draws messages of one color as a single path, which is much faster than a path for each. */
  private drawArrows(messages: ReadonlyArray<Message>, color: string): void {
    const { to, isDense } = this
    const { run, theme } = this.scene
    const [lines, tips, crosses] = [this.path(), this.path(), this.path()]
    to.fillStyle = color
    for (const message of messages) {
      const line = this.line(message)
      if (line === undefined) continue
      const { x1, y1, x2, y2 } = line
      if (isDense && Math.abs(y2 - y1) < FLAT) {
        // Filling a rectangle is five times as fast as stroking a line.
        to.fillRect(Math.round(Math.min(x1, x2)), Math.round(y1), Math.round(Math.abs(x2 - x1)), 1)
        continue
      }
      lines.moveTo(x1, y1)
      lines.lineTo(x2, y2)
      if (run.lost.has(message)) drawCross(crosses, x2, y2)
      else if (!isDense && message.arrived !== undefined) drawArrowhead(tips, x1, y1, x2, y2)
    }
    to.strokeStyle = color
    to.stroke(lines)
    to.fill(tips)
    to.strokeStyle = theme.bad
    to.lineWidth = 1.5
    to.stroke(crosses)
    to.lineWidth = 1
  }

  private path(): Path2D {
    return this.to instanceof SvgPen ? (new SvgPath() as unknown as Path2D) : new Path2D()
  }

  private line(message: Message): Line | undefined {
    const line = computeLine(message, this.scene, this.view.zoom)
    const down = HEADER_HEIGHT - this.view.top
    return line && { ...line, y1: line.y1 + down, y2: line.y2 + down }
  }

  /** Draws a bar beside the client's lifeline for the duration of each call. */
  private drawCalls(): void {
    const { to, view } = this
    const { run, layout, theme } = this.scene
    to.font = "12px system-ui, sans-serif"
    to.textAlign = "right"
    const nextFreeY = new Map<ParticipantId, number>()
    for (const call of run.calls) {
      if (run.events[call.called]!.kind !== "called") continue
      if (Number.isNaN(layout.ys[call.called]!)) continue
      const from = this.y(call.called)
      const until = call.ended === undefined ? this.toViewportY(layout.height) : this.y(call.ended)
      if (until < 0 || from > view.height) continue
      const x = this.x(call.client) - 6 - 5 * ((call.number - 1) % 4)
      to.fillStyle = getCallColor(run, call, theme)
      to.fillRect(x - 1.5, from, 3, Math.max(3, until - from))
      const y = Math.max(from + 5, HEADER_HEIGHT + 14)
      if (this.isDense || y < (nextFreeY.get(call.client) ?? 0) || y > until + 12) continue
      nextFreeY.set(call.client, y + 14)
      this.drawText(call.name, x - 6, y, theme.ink)
    }
  }

  private drawMarkers(): void {
    const { run, theme } = this.scene
    this.to.font = "12px system-ui, sans-serif"
    const [nextFreeY, diamonds] = [
      new Map<ParticipantId, number>(),
      new Map<ParticipantId, number>()
    ]
    for (const at of this.findVisibleEvents()) {
      const event = run.events[at]!
      const marker = run.messageOf.has(at) ? undefined : getMarker(event, theme)
      if (marker === undefined || (this.isDense && marker.colour !== theme.bad)) continue
      const [x, y] = [this.x(event.at), this.y(at)]
      if (event.kind === "fault") this.drawFault(event, y, nextFreeY)
      else if (marker.label === undefined) {
        if (y < (diamonds.get(event.at) ?? 0)) continue
        diamonds.set(event.at, y + 4)
        this.drawDiamond(x, y, marker.colour)
      } else {
        this.to.fillStyle = marker.colour
        this.to.fillRect(x - 3, y - 3, 6, 6)
        if (y < (nextFreeY.get(event.at) ?? 0)) continue
        nextFreeY.set(event.at, y + 14)
        const isLast = x > this.scene.columns.width - LABEL_WIDTH
        this.to.textAlign = isLast ? "right" : "left"
        this.drawText(marker.label, x + (isLast ? -8 : 8), y + 4, marker.colour)
      }
    }
  }

  private drawFault(
    { at, detail }: EventOf<"fault">,
    y: number,
    nextFreeY: Map<ParticipantId, number>
  ): void {
    const { to, view, scene } = this
    const { theme, columns } = scene
    to.fillStyle = theme.bad
    to.fillRect(AXIS_WIDTH - 8, y - 1, 12, 3)
    if (view.zoom < LABEL_ZOOM_MIN || y < (nextFreeY.get(at) ?? 0)) return
    nextFreeY.set(at, y + 15)
    to.textAlign = "left"
    to.fillRect(AXIS_WIDTH, y, columns.width, 1)
    this.drawText(detail, AXIS_WIDTH + 8, y - 5, theme.bad)
  }

  private drawDiamond(x: number, y: number, color: string): void {
    const { to } = this
    to.fillStyle = color
    to.beginPath()
    to.moveTo(x, y - 6)
    to.lineTo(x + 6, y)
    to.lineTo(x, y + 6)
    to.lineTo(x - 6, y)
    to.fill()
  }

  /** Highlights the focused event and its message. */
  private drawFocus(): void {
    const { to } = this
    const { run, layout, columns, focus, theme } = this.scene
    if (focus === undefined || Number.isNaN(layout.ys[focus]!)) return
    const message = run.messageOf.get(focus)
    to.strokeStyle = theme.accent
    to.lineWidth = 3
    const line = message && this.line(message)
    if (line !== undefined) {
      const { x1, y1, x2, y2 } = line
      to.beginPath()
      to.moveTo(x1, y1)
      to.lineTo(x2, y2)
      to.stroke()
    }
    to.beginPath()
    // A fault belongs to no participant, so it is circled on the time axis.
    to.arc(columns.x(run.events[focus]!.at) ?? AXIS_WIDTH - 2, this.y(focus), 8, 0, 2 * Math.PI)
    to.stroke()
    to.lineWidth = 1
  }

  private drawHeader(): void {
    const { to, view } = this
    const { run, columns, theme } = this.scene
    to.fillStyle = theme.surface
    to.fillRect(0, 0, view.width, HEADER_HEIGHT)
    to.fillStyle = theme.line
    to.fillRect(0, HEADER_HEIGHT, view.width, 1)
    to.font = "600 12px system-ui, sans-serif"
    to.textAlign = "center"
    for (const place of columns.participants) {
      const [x, isByzantine] = [this.x(place) - view.left, run.byzantine.has(place)]
      to.fillStyle = isByzantine ? theme.bad : theme.ink
      to.fillText(formatActorName(place), x, isByzantine ? 13 : 20)
      if (isByzantine) to.fillText("Byzantine", x, 26)
    }
  }
}

const getCallColor = ({ events }: Run, { ended }: Call, theme: Theme): string => {
  if (ended === undefined) return theme.muted
  return (events[ended] as EventOf<"ended">).code === "ok" ? theme.ink : theme.bad
}

/** Returns the marker for an event that has no arrow. A marker without a label is a diamond. */
const getMarker = (
  event: LoggedEvent,
  { bad, ink, muted }: Theme
): { readonly colour: string; readonly label?: string } | undefined => {
  switch (event.kind) {
    case "decided":
      return { colour: ink }
    case "final":
      return { colour: event.code === undefined ? ink : bad }
    case "started":
      return { colour: muted, label: "starts" }
    case "halted":
      return { colour: bad, label: event.reason }
    case "timer":
      return { colour: muted, label: `timer ${event.name}` }
    case "report":
      return { colour: bad, label: event.type }
    case "up":
    case "down":
      return { colour: muted, label: `${formatActorName(event.peer)} ${event.kind}` }
    case "fault":
      return { colour: bad }
    case "received":
      return { colour: muted, label: formatMessageName(event) }
    default:
      return undefined
  }
}

const drawCross = (path: Path2D, x: number, y: number): void => {
  path.moveTo(x - 4, y - 4)
  path.lineTo(x + 4, y + 4)
  path.moveTo(x + 4, y - 4)
  path.lineTo(x - 4, y + 4)
}

const drawArrowhead = (path: Path2D, x1: number, y1: number, x2: number, y2: number): void => {
  const length = Math.max(1, Math.hypot(x2 - x1, y2 - y1))
  const [dx, dy] = [(x2 - x1) / length, (y2 - y1) / length]
  const [x, y] = [x2 - 9 * dx, y2 - 9 * dy]
  path.moveTo(x2, y2)
  path.lineTo(x - 3.5 * dy, y + 3.5 * dx)
  path.lineTo(x + 3.5 * dy, y - 3.5 * dx)
}
