/** The trace viewer's entry point, which binds the keyboard, mouse and buttons to the diagram. */
import type { RecordedRun } from "../telemetry/recordedRun.ts"
import { createElement, getElement } from "./elements.ts"
import { formatCall } from "./names.ts"
import { Page } from "./page.ts"
import { formatEventTime, readRun } from "./run.ts"
import { listLegendEntries } from "./theme.ts"

const scroll = getElement("scroll")
const canvas = getElement("canvas")
const callList = getElement<HTMLSelectElement>("calls")

const ZOOM_STEP = 1.4

const downloadSvg = (svg: string): void => {
  const href = URL.createObjectURL(new Blob([svg], { type: "image/svg+xml" }))
  createElement("a", { href, download: "diagram.svg" }).click()
  URL.revokeObjectURL(href)
}

const fillControls = (page: Page): void => {
  const { run } = page
  callList.append(new Option("All calls", "-1"))
  for (const [i, call] of run.selections.entries()) {
    const { called, ended } = call
    const end = ended === undefined ? undefined : run.events[ended]
    const outcome = end?.kind === "ended" ? `, ${end.code}` : ""
    const text = `${formatCall(call)} at ${formatEventTime(run, called)}${outcome}`
    callList.append(new Option(text, String(i)))
  }
  callList.onchange = () => page.showCall(run.selections[Number(callList.value)])
  for (const [group, name, color] of listLegendEntries(run)) {
    const toggle = createElement(
      "button",
      { type: "button", ariaPressed: `${group !== "control"}` },
      name
    )
    toggle.style.setProperty("--own", `var(${color})`)
    toggle.onclick = () => {
      toggle.ariaPressed = `${page.toggle(group)}`
    }
    getElement("groups").append(toggle)
  }
  getElement("back").onclick = () => page.step(-1)
  getElement("forward").onclick = () => page.step(1)
  getElement("in").onclick = () => page.zoomBy(ZOOM_STEP)
  getElement("out").onclick = () => page.zoomBy(1 / ZOOM_STEP)
  getElement("all").onclick = () => page.zoomTo(0)
  getElement("save").onclick = () => downloadSvg(page.toSvg())
}

const KEY_BINDINGS: { readonly [key: string]: (page: Page) => void } = {
  ArrowDown: (page) => page.step(1),
  ArrowUp: (page) => page.step(-1),
  ArrowRight: (page) => page.step(1, true),
  ArrowLeft: (page) => page.step(-1, true),
  "+": (page) => page.zoomBy(ZOOM_STEP),
  "=": (page) => page.zoomBy(ZOOM_STEP),
  "-": (page) => page.zoomBy(1 / ZOOM_STEP),
  "0": (page) => page.zoomTo(0),
  Escape: (page) => page.select(undefined)
}

const addListeners = (page: Page): void => {
  scroll.tabIndex = 0
  document.onkeydown = (event) => {
    const act = KEY_BINDINGS[event.key]
    if (act === undefined || event.ctrlKey || event.metaKey || event.target === callList) return
    event.preventDefault()
    act(page)
  }
  scroll.onscroll = () => page.repaint()
  canvas.onpointermove = ({ offsetX, offsetY }) => page.point(offsetX, offsetY)
  canvas.onpointerleave = () => page.leave()
  canvas.onclick = () => page.click()
  const zoom = (event: WheelEvent): void => {
    if (!event.ctrlKey) return
    event.preventDefault()
    page.zoomBy(2 ** (-event.deltaY / 200), event.offsetY)
  }
  canvas.addEventListener("wheel", zoom, { passive: false })
  new ResizeObserver(() => page.resize()).observe(scroll)
  matchMedia("(prefers-color-scheme: dark)").onchange = () => page.recolor()
}

const start = (recorded: RecordedRun): void => {
  const { title, failure } = recorded
  document.title = title
  getElement("title").textContent = title
  getElement("failure").textContent = failure ?? ""
  getElement("failure").hidden = failure === undefined
  const page = new Page(readRun(recorded))
  fillControls(page)
  addListeners(page)
  page.describe()
  page.resize()
  page.showCall(page.run.violation?.cause ?? page.run.violation?.failingCall)
  // A failed run ends at its failure, so scroll straight to it.
  if (failure !== undefined) scroll.scrollTop = scroll.scrollHeight
  scroll.focus()
}

start(JSON.parse(getElement("run").textContent))
