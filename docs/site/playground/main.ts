/** The playground: an editor on the left, and results and diagrams on the right. */
import { DECLARATIONS, SOURCES } from "virtual:playground"
import { Editor, SourceError } from "./editor.ts"
import {
  type Example,
  type Files,
  FROM_PAPERS,
  getExampleFiles,
  PROTOCOLS,
  type Version
} from "./examples.ts"
import { formatCount } from "./formatCount.ts"
import { createFrame } from "./frame.ts"
import { decodeFiles, encodeFiles } from "./link.ts"
import type { Diagram, WorkerEvent } from "./worker/events.ts"
import type { Command, Task } from "./worker/main.ts"
import type { Overrides } from "./worker/simulate.ts"

const BUGGY_SUFFIX = "-mistake"
/** The examples by the value of the `example` query parameter. */
const EXAMPLES_BY_NAME = new Map<string, readonly [Example, Version]>([
  ...PROTOCOLS.map((it) => [it.name, [it, "correct"]] as const),
  ...PROTOCOLS.map((it) => [it.name + BUGGY_SUFFIX, [it, "buggy"]] as const),
  ...FROM_PAPERS.map((it) => [it.name, [it, "buggy"]] as const)
])

const NO_LINK_FAULTS = { partition: false, partitionOneWay: false, delay: false, link: false }
const NO_CRASHES = { crash: false, clientCrash: false }
const NO_OTHER_FAULTS = {
  diskError: false,
  diskStall: false,
  diskLoss: false,
  diskRollback: false,
  lateTimers: false
}
const FAULTS: { readonly [name: string]: Overrides["faults"] } = {
  all: "all",
  network: { ...NO_OTHER_FAULTS, ...NO_CRASHES },
  crashes: { ...NO_OTHER_FAULTS, ...NO_LINK_FAULTS },
  none: "none"
}

type State = "ready" | "busy" | "passed" | "failed" | "inconclusive" | "error"

export class Playground {
  private readonly root: HTMLElement
  private readonly editor: Editor
  private readonly listeners = new AbortController()
  private worker: Worker | undefined
  /** Counts edits, so that a slow URL update cannot overwrite a newer one. */
  private edits = 0

  /** @param root the element that contains page.html */
  constructor(root: HTMLElement) {
    this.root = root
    this.editor = new Editor(this.element("editor"), DECLARATIONS, () => this.onEdit())
    this.listExamples()
    this.addListeners()
    void this.openUrl()
  }

  set isDark(isDark: boolean) {
    this.editor.isDark = isDark
  }

  close(): void {
    this.stop()
    this.edits++
    this.listeners.abort()
    this.editor.close()
  }

  private element<T = HTMLButtonElement>(id: string): T {
    return this.root.querySelector(`#${id}`) as T
  }

  private listExamples(): void {
    const groups = Map.groupBy(EXAMPLES_BY_NAME, ([, [, version]]) =>
      version === "correct" ? "Protocols" : "Find the bug"
    )
    for (const [label, examples] of groups) {
      const group = Object.assign(document.createElement("optgroup"), { label })
      for (const [name, [{ title }, version]] of examples)
        group.append(new Option(version === "correct" ? title : `Bug: ${title}`, name))
      this.element("example").append(group)
    }
  }

  private addListeners(): void {
    this.element("example").onchange = () => {
      this.openExample(this.element("example").value)
      void this.start("preview")
    }
    this.element("controls").onsubmit = (event) => {
      event.preventDefault()
      void this.start("simulate")
    }
    this.element("options").oninput = () => {
      this.element("simulate").textContent = `Simulate ${formatCount(this.overrides.runs, "run")}`
    }
    this.element("model-check").onclick = () => this.start("modelCheck")
    this.element("step").onclick = () => this.start("step")
    this.element("replay").onclick = () => this.resume({ kind: "replay" })
    this.element("stop").onclick = () => {
      this.stop()
      this.setStatus("ready", `Stopped. Last status: ${this.element("status").textContent}`)
    }
    this.element("share").onclick = async () => {
      await this.onEdit()
      await navigator.clipboard.writeText(location.href)
      this.setStatus("ready", "Link copied. It contains the current version of every file.")
    }
    const fullWidth = this.element("full-width")
    fullWidth.onclick = () => {
      fullWidth.ariaPressed = `${fullWidth.ariaPressed === "false"}`
    }
    const follow = ({ source, data: path }: MessageEvent): void => {
      if (source === this.root.querySelector("iframe")?.contentWindow)
        this.resume({ kind: "follow", path })
    }
    addEventListener("message", follow, { signal: this.listeners.signal })
  }

  /** Previews only built-in examples. Code from a link is untrusted and never runs on its own. */
  private async openUrl(): Promise<void> {
    const { searchParams, hash } = new URL(location.href)
    const name = searchParams.get("example") ?? ""
    const files = hash === "" ? undefined : await decodeFiles(hash.slice(1))
    this.openExample(EXAMPLES_BY_NAME.has(name) ? name : PROTOCOLS[0]!.name)
    if (files !== undefined) {
      this.open(files, "These files come from the link. Review the code before you run it.")
      this.showPlaceholder("The diagram appears after you run the code.")
      return this.onEdit()
    }
    if (hash !== "")
      this.setStatus("error", "The link is invalid or truncated. Showing the original example.")
    await this.start("preview")
  }

  private openExample(name: string): void {
    const [example, version] = EXAMPLES_BY_NAME.get(name)!
    const getFiles = (version: Version) =>
      getExampleFiles(example, version, (path) => SOURCES[path]!)
    this.edits++
    history.replaceState(history.state, "", `?example=${name}`)
    this.element("example").value = name
    this.open(
      getFiles(version),
      version === "correct"
        ? "The diagram shows a fault-free run. Simulate the protocol to test it under faults, " +
            "then edit the code and try again."
        : "This protocol has a bug. Run a check to find a violation, then fix the code."
    )
    const explanation = this.element<HTMLDetailsElement>("explanation")
    Object.assign(explanation, { hidden: version === "correct", open: false })
    explanation.querySelector("span")!.textContent = example.explanation
    this.element("fix").onclick = () => {
      this.open(getFiles("correct"), "This is the correct version. Run the check again.")
      explanation.hidden = true
      void this.onEdit()
      void this.start("preview")
    }
  }

  private open(files: Files, status: string): void {
    this.stop()
    this.editor.open(files)
    const tabs = Object.keys(files).map((name) =>
      Object.assign(document.createElement("button"), {
        role: "tab",
        title: name,
        textContent: name.split("/").at(-1),
        onclick: () => this.showFile(name)
      })
    )
    this.element("tabs").replaceChildren(...tabs)
    this.showFile(Object.keys(files)[0]!)
    this.enableButtons()
    this.setStatus("ready", status)
  }

  private showFile(name: string, line?: number): void {
    this.editor.show(name, line)
    for (const tab of this.element("tabs").querySelectorAll("button"))
      tab.ariaSelected = `${tab.title === name}`
  }

  /** Saves the files in the URL, so that edits survive a reload. */
  private async onEdit(): Promise<void> {
    this.enableButtons()
    const edit = ++this.edits
    const hash = await encodeFiles(this.editor.files)
    if (edit === this.edits) history.replaceState(history.state, "", `#${hash}`)
  }

  /** Enables the checks that the tests call. */
  private enableButtons(): void {
    const text = Object.values(this.editor.files).join()
    const canSimulate = text.includes("Simulation.check")
    this.element("simulate").disabled = this.element("options").disabled = !canSimulate
    this.element("model-check").disabled = !text.includes("ModelChecker.check")
    this.element("model-check").classList.toggle("primary", !canSimulate)
    this.element("step").disabled = this.element("share").disabled = false
  }

  private get overrides(): Overrides {
    const form = new FormData(this.element<HTMLFormElement>("controls"))
    const given = [...form].flatMap(([name, text]) =>
      text === "" ? [] : [[name, name === "faults" ? FAULTS[`${text}`] : Number(text)]]
    )
    return { runs: 100, seed: 1, ...Object.fromEntries(given) }
  }

  /** Compiles the files and runs a command in a new worker. A preview keeps the status line. */
  private async start(kind: Command): Promise<void> {
    this.stop()
    const worker = new Worker(new URL("./worker/main.ts", import.meta.url), { type: "module" })
    this.worker = worker
    worker.onmessage = ({ data }) => this.onEvent(data)
    worker.onerror = () =>
      this.onEvent({ kind: "error", text: "Failed to load the simulator. Reload the page." })
    if (kind === "preview") this.showPlaceholder("Drawing the diagram…")
    else {
      this.showDiagram(undefined)
      this.setStatus("busy", "Checking types…")
    }
    try {
      const program = await this.editor.compile()
      if (this.worker !== worker) return
      if (kind !== "preview") this.setStatus("busy", "Running…")
      worker.postMessage({ kind, program, overrides: this.overrides } satisfies Task)
    } catch (error) {
      if (this.worker !== worker) return
      if (error instanceof SourceError) this.showFile(error.file, error.line)
      this.onEvent({ kind: "error", text: (error as Error).message })
    }
  }

  /** Continues with the program that the current worker has loaded. */
  private resume(task: Task): void {
    if (this.worker === undefined)
      return this.setStatus("ready", "This session was stopped. Start a new check to continue.")
    this.setStatus("busy", "Running…")
    this.worker.postMessage(task)
  }

  private stop(): void {
    this.worker?.terminate()
    this.worker = undefined
  }

  private onEvent(event: WorkerEvent): void {
    if (event.kind === "progress") return this.setStatus("busy", event.text, event.fraction)
    this.showDiagram(event.diagram, event.kind === "preview")
    if (event.kind === "preview") return
    if (event.kind === "step") return this.describeStep(event.diagram)
    this.setStatus(event.kind, event.text)
    this.element("replay").hidden = event.kind !== "failed" || event.diagram?.kind !== "run"
  }

  private describeStep({ html }: Diagram): void {
    const page = new DOMParser().parseFromString(html, "text/html")
    const steps = page.querySelectorAll("nav li").length
    if (page.querySelector("#failure") === null)
      this.setStatus("ready", `Step ${steps}. Choose the next event below.`)
    else this.setStatus("failed", `A property is violated after ${formatCount(steps, "step")}.`)
  }

  private showDiagram(diagram: Diagram | undefined, isPreview = false): void {
    this.element("diagram").replaceChildren(...(diagram ? [createFrame(diagram, isPreview)] : []))
  }

  private showPlaceholder(textContent: string): void {
    const placeholder = Object.assign(document.createElement("p"), { textContent })
    this.element("diagram").replaceChildren(placeholder)
  }

  private setStatus(state: State, text: string, fraction?: number): void {
    this.root.dataset["state"] = state
    this.element("status").textContent = text
    this.element("stop").disabled = state !== "busy"
    this.element("replay").hidden = true
    const progress = this.element<HTMLProgressElement>("progress")
    if (state === "busy" && fraction === undefined) progress.removeAttribute("value")
    else progress.value = fraction ?? 0
  }
}
