/** Holds the trace viewer's state (filter, zoom and selection), and keeps the DOM up to date. */
import { Columns, HEADER_HEIGHT } from "./columns.ts"
import { getElement } from "./elements.ts"
import { type Hit, hitTest } from "./hitTest.ts"
import { type Layout, layOut } from "./layout.ts"
import { Painter, type Scene, type Theme, type Viewport } from "./paint.ts"
import { renderEventPanel, renderNodePanel, renderRunPanel } from "./panel.ts"
import type { Call, EventIndex } from "./records.ts"
import type { Run } from "./run.ts"
import { SvgPen } from "./svgPen.ts"
import { readTheme } from "./theme.ts"

const scroll = getElement("scroll")
const paper = getElement("paper")
const panel = getElement("panel")
const canvas = getElement<HTMLCanvasElement>("canvas")

/** Browsers limit the height of a scrollable element to little more than this many pixels. */
const HEIGHT_MAX = 15_000_000
const ZOOM_MAX = 40
/** A single call is enlarged to fill the window, which leaves more room for labels. */
const CALL_ZOOM_MAX = 2.5
/** The space above the start of the selected call. */
const CALL_MARGIN = 20

export class Page {
  readonly run: Run
  private readonly hidden = new Set(["control"])
  private call: Call | undefined
  private layout: Layout
  private columns: Columns
  private theme: Theme
  private zoom = 1
  private selected: EventIndex | undefined
  private pointed: Hit | undefined
  private isPaintScheduled = false

  constructor(run: Run) {
    this.run = run
    this.layout = layOut(run, { hidden: this.hidden })
    this.columns = new Columns(this.layout.participants, scroll.clientWidth)
    this.theme = readTheme(run)
  }

  private get scene(): Scene {
    const { run, layout, columns, theme, selected, pointed } = this
    const focus = pointed !== undefined && "event" in pointed ? pointed.event : selected
    return { run, layout, columns, theme, focus }
  }

  /** Schedules a paint for the next animation frame, coalescing repeated requests. */
  repaint(): void {
    if (this.isPaintScheduled) return
    this.isPaintScheduled = true
    requestAnimationFrame(() => {
      this.isPaintScheduled = false
      this.paint()
    })
  }

  private get view(): Viewport {
    const { clientWidth: width, clientHeight: height, scrollLeft: left, scrollTop: top } = scroll
    return { left, top, width, height, zoom: this.zoom }
  }

  private paint(): void {
    const pen = canvas.getContext("2d", { alpha: false })!
    pen.setTransform(devicePixelRatio, 0, 0, devicePixelRatio, 0, 0)
    new Painter(pen, this.scene, this.view).paint()
  }

  /** Renders the viewport as SVG. */
  toSvg(): string {
    const { view } = this
    const pen = new SvgPen()
    new Painter(pen, this.scene, view).paint()
    return pen.toSvg(view.width, view.height)
  }

  /** Adapts the diagram to the size of the window and to the zoom. */
  resize(): void {
    const { clientWidth: width, clientHeight: height } = scroll
    this.columns = new Columns(this.layout.participants, width)
    canvas.width = width * devicePixelRatio
    canvas.height = height * devicePixelRatio
    canvas.style.width = `${width}px`
    canvas.style.height = `${height}px`
    paper.style.width = `${this.columns.width}px`
    paper.style.height = `${this.layout.height * this.zoom + HEADER_HEIGHT}px`
    this.repaint()
  }

  recolor(): void {
    this.theme = readTheme(this.run)
    this.repaint()
  }

  /** Sets the zoom, keeping the content at the viewport's y coordinate `anchorY` stationary. */
  zoomTo(zoom: number, anchorY = scroll.clientHeight / 2): void {
    const fittingZoom = (scroll.clientHeight - HEADER_HEIGHT) / this.layout.height
    const maxZoom = Math.min(ZOOM_MAX, HEIGHT_MAX / this.layout.height)
    const before = (scroll.scrollTop + anchorY - HEADER_HEIGHT) / this.zoom
    this.zoom = Math.min(maxZoom, Math.max(Math.min(1, fittingZoom), zoom))
    this.resize()
    scroll.scrollTop = before * this.zoom - anchorY + HEADER_HEIGHT
  }
  zoomBy(factor: number, anchorY?: number): void {
    this.zoomTo(this.zoom * factor, anchorY)
  }

  toggle(group: string): boolean {
    if (!this.hidden.delete(group)) this.hidden.add(group)
    this.filter()
    return !this.hidden.has(group)
  }

  showCall(call: Call | undefined): void {
    this.call = call
    getElement<HTMLSelectElement>("calls").value =
      `${call ? this.run.selections.indexOf(call) : -1}`
    this.filter()
    const fitting = (scroll.clientHeight - HEADER_HEIGHT) / this.layout.height
    this.zoomTo(call === undefined ? 1 : Math.min(CALL_ZOOM_MAX, Math.max(1, fitting)))
    if (this.selected !== undefined) this.reveal(this.selected)
    else if (call) scroll.scrollTop = this.layout.ys[call.called]! * this.zoom - CALL_MARGIN
  }

  private filter(): void {
    this.layout = layOut(this.run, { call: this.call, hidden: this.hidden })
    this.zoomTo(this.zoom)
    if (this.selected !== undefined) this.reveal(this.selected)
  }

  select(at: EventIndex | undefined): void {
    this.selected = at
    this.pointed = undefined
    if (at !== undefined) this.reveal(at)
    this.describe()
  }

  private reveal(at: EventIndex): void {
    const y = this.layout.ys[at]! * this.zoom
    const { scrollTop, clientHeight } = scroll
    const isVisible = y > scrollTop + 20 && y < scrollTop + clientHeight - HEADER_HEIGHT - 20
    if (!Number.isNaN(y) && !isVisible) scroll.scrollTop = y - clientHeight / 2
  }

  /** Selects the next or previous event, optionally only among those of the same participant. */
  step(by: 1 | -1, sameParticipant = false): void {
    const { stops, ys } = this.layout
    const from = this.selected
    const place = from === undefined ? undefined : this.run.events[from]!.at
    const top = scroll.scrollTop / this.zoom
    const current = from === undefined ? -1 : stops.indexOf(from)
    let next = current < 0 ? stops.findIndex((at) => ys[at]! >= top) : current + by
    while (
      sameParticipant &&
      stops[next] !== undefined &&
      this.run.events[stops[next]!]!.at !== place
    ) {
      next += by
    }
    if (stops[next] !== undefined) this.select(stops[next])
  }

  point(x: number, y: number): void {
    const [left, top] = [x + scroll.scrollLeft, y + scroll.scrollTop - HEADER_HEIGHT]
    this.pointed = hitTest(this.scene, left, top, this.zoom)
    canvas.style.cursor = this.pointed !== undefined && "event" in this.pointed ? "pointer" : ""
    this.describe()
  }
  leave(): void {
    this.pointed = undefined
    this.describe()
  }
  click(): void {
    const { pointed } = this
    if (pointed !== undefined) this.select("event" in pointed ? pointed.event : pointed.after)
  }

  /** Fills the panel with the hovered item, or else the selected event, or else a run summary. */
  describe(): void {
    const { run, selected, pointed, call } = this
    const actions = {
      select: (at: EventIndex) => this.select(at),
      showCall: (chosenCall: Call) => this.showCall(chosenCall)
    }
    if (pointed !== undefined && "place" in pointed) {
      panel.replaceChildren(...renderNodePanel(run, pointed.place, pointed.after, call?.instances))
    } else {
      const at = pointed?.event ?? selected
      panel.replaceChildren(
        ...(at === undefined ? renderRunPanel(run, actions) : renderEventPanel(run, at, actions))
      )
    }
    // Replacing the panel may have removed the focused button, so return focus to the diagram.
    if (document.activeElement === document.body) scroll.focus()
    this.repaint()
  }
}
