/** The playground: files at the left, and at the right what the simulator makes of them. */
import { DECLARATIONS, SOURCES } from "virtual:playground"
import { Editor, SourceError } from "./editor.ts"
import { type Example, type Files, FROM_PAPERS, getExampleFiles, PROTOCOLS } from "./examples.ts"
import { decodeFiles, encodeFiles } from "./link.ts"
import type { Overrides, Task, WorkerEvent } from "./worker/main.ts"

const BUGGY_SUFFIX = "-mistake"
/** By the name in the address. */
const EXAMPLES_BY_NAME = new Map<string, readonly [Example, "right" | "wrong"]>([
  ...PROTOCOLS.map((it) => [it.name, [it, "right"]] as const),
  ...PROTOCOLS.map((it) => [it.name + BUGGY_SUFFIX, [it, "wrong"]] as const),
  ...FROM_PAPERS.map((it) => [it.name, [it, "wrong"]] as const)
])

const NO_LINK_FAULTS = { partition: false, mute: false, delay: false, link: false }
const NO_CRASHES = { crash: false, clientCrash: false }
const NO_OTHER_FAULTS = {
  diskError: false,
  diskStall: false,
  diskLost: false,
  diskRollback: false,
  clockJump: false
}
const FAULTS: { readonly [name: string]: Overrides["faults"] } = {
  all: "all",
  network: { ...NO_OTHER_FAULTS, ...NO_CRASHES },
  crashes: { ...NO_OTHER_FAULTS, ...NO_LINK_FAULTS },
  none: "none"
}

/** The playground tells the failure itself, so the diagram can have the room. */
const DIAGRAM_STYLE = `<style>
  header #failure, footer { display: none }
  @media (max-width: 1100px) {
    main { flex-direction: column }
    #panel { width: auto; height: 28%; border-top: 1px solid var(--line); border-left: 0 }
  }
</style>`

/** The page of a situation has links to the next ones. No server is behind them here. */
const LINK_SCRIPT = `<script>
  onclick = (event) => {
    const link = event.target.closest("a")
    if (link === null) return
    event.preventDefault()
    parent.postMessage(link.getAttribute("href").slice(1), "*")
  }
  document.querySelector("[data-next]")?.focus({ preventScroll: true })
</script>`

export class Playground {
  private readonly root: HTMLElement
  private readonly editor: Editor
  private readonly listeners = new AbortController()
  private worker: Worker | undefined
  /** Counts the changes, so that a slow one does not write its address after a later one. */
  private changes = 0

  /** @param root has the elements of page.html */
  constructor(root: HTMLElement) {
    this.root = root
    this.editor = new Editor(this.part("editor"), DECLARATIONS, () => this.changed())
    this.listExamples()
    this.listen()
    void this.openAddress()
  }

  set isDark(isDark: boolean) {
    this.editor.isDark = isDark
  }

  close(): void {
    this.stop()
    this.changes++
    this.listeners.abort()
    this.editor.close()
  }

  private part<T = HTMLButtonElement>(id: string): T {
    return this.root.querySelector(`#${id}`) as T
  }

  private listExamples(): void {
    const groups = Map.groupBy(EXAMPLES_BY_NAME, ([, [, form]]) =>
      form === "right" ? "Protocols" : "Find the mistake"
    )
    for (const [label, starts] of groups) {
      const group = Object.assign(document.createElement("optgroup"), { label })
      for (const [name, [{ title }, form]] of starts)
        group.append(new Option(form === "right" ? title : `${title}, broken`, name))
      this.part("example").append(group)
    }
  }

  private listen(): void {
    this.part("example").onchange = () => this.openExample(this.part("example").value)
    this.part("tasks").onsubmit = (event) => {
      event.preventDefault()
      void this.begin("random")
    }
    this.part("choices").oninput = () => {
      this.part("random").textContent = `Run ${this.choices.runs} seeds`
    }
    this.part("search").onclick = () => this.begin("search")
    this.part("step").onclick = () => this.begin("step")
    this.part("replay").onclick = () => this.give({ kind: "replay" })
    this.part("stop").onclick = () => {
      this.stop()
      this.say("ready", `Stopped. ${this.part("status").textContent}`)
    }
    this.part("share").onclick = async () => {
      await this.changed()
      await navigator.clipboard.writeText(location.href)
      this.say("ready", "The link is copied. It has all files as they are now.")
    }
    this.part("wide").onclick = () => {
      this.part("wide").ariaPressed = `${this.part("wide").ariaPressed === "false"}`
    }
    const follow = ({ source, data: path }: MessageEvent): void => {
      if (source === this.root.querySelector("iframe")?.contentWindow)
        this.give({ kind: "follow", path })
    }
    addEventListener("message", follow, { signal: this.listeners.signal })
  }

  /** Runs nothing: whoever has sent the link has written the program. */
  private async openAddress(): Promise<void> {
    const { searchParams, hash } = new URL(location.href)
    const name = searchParams.get("example") ?? ""
    const files = hash === "" ? undefined : await decodeFiles(hash.slice(1))
    this.openExample(EXAMPLES_BY_NAME.has(name) ? name : PROTOCOLS[0]!.name)
    if (files !== undefined) {
      this.open(files, "These are the files of your link. Read them before you run them.")
      void this.changed()
    } else if (hash !== "") this.say("error", "The link is not whole, so here is the example.")
  }

  private openExample(name: string): void {
    const [example, form] = EXAMPLES_BY_NAME.get(name)!
    const filesIn = (form: "right" | "wrong") =>
      getExampleFiles(example, form, (path) => SOURCES[path]!)
    this.changes++
    history.replaceState(history.state, "", `?example=${name}`)
    this.part("example").value = name
    this.open(
      filesIn(form),
      form === "right"
        ? "Run this protocol in the simulator. Then change it, and run it again."
        : "This protocol has a mistake. Let the simulator show it, and then mend it."
    )
    const solution = this.part<HTMLDetailsElement>("solution")
    Object.assign(solution, { hidden: form === "right", open: false })
    solution.querySelector("span")!.textContent = example.solution
    this.part("mend").onclick = () => {
      this.open(filesIn("right"), "This is the right form. Run it again.")
      solution.hidden = true
      void this.changed()
    }
  }

  private open(files: Files, text: string): void {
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
    this.part("tabs").replaceChildren(...tabs)
    this.showFile(Object.keys(files)[0]!)
    this.offerChecks()
    this.showPage()
    this.say("ready", text)
  }

  private showFile(name: string): void {
    this.editor.show(name)
    for (const tab of this.part("tabs").querySelectorAll("button"))
      tab.ariaSelected = `${tab.title === name}`
  }

  /** The address always has the files, so nothing is lost when somebody loads the page again. */
  private async changed(): Promise<void> {
    this.offerChecks()
    const change = ++this.changes
    const hash = await encodeFiles(this.editor.files)
    if (change === this.changes) history.replaceState(history.state, "", `#${hash}`)
  }

  private offerChecks(): void {
    const text = Object.values(this.editor.files).join()
    const isRandom = text.includes("Simulation.check")
    this.part("random").disabled = this.part("choices").disabled = !isRandom
    this.part("search").disabled = !text.includes("ModelChecker.check")
    this.part("search").classList.toggle("first", !isRandom)
    this.part("step").disabled = this.part("share").disabled = false
  }

  private get choices(): Overrides {
    const given = [...new FormData(this.part<HTMLFormElement>("tasks"))].flatMap(([name, text]) =>
      text === "" ? [] : [[name, name === "faults" ? FAULTS[`${text}`] : Number(text)]]
    )
    return { runs: 100, ...Object.fromEntries(given) }
  }

  private async begin(kind: "random" | "search" | "step"): Promise<void> {
    this.stop()
    this.showPage()
    const worker = new Worker(new URL("./worker/main.ts", import.meta.url), { type: "module" })
    this.worker = worker
    worker.onmessage = ({ data }) => this.hear(data)
    worker.onerror = () => this.say("error", "The simulator did not load. Load the page again.")
    this.say("busy", "The simulator starts.")
    try {
      const program = await this.editor.compile()
      if (this.worker === worker) this.give({ kind, program, choices: this.choices })
    } catch (error) {
      if (this.worker !== worker) return
      if (error instanceof SourceError) this.showFile(error.file)
      this.say("error", (error as Error).message)
    }
  }

  private give(task: Task): void {
    if (this.worker === undefined) return this.say("ready", "It was stopped. Begin again.")
    this.say("busy", "The simulator works.")
    this.worker.postMessage(task)
  }

  private stop(): void {
    this.worker?.terminate()
    this.worker = undefined
  }

  private hear(news: WorkerEvent): void {
    switch (news.kind) {
      case "progress":
        return this.say("busy", news.text, news.share)
      case "passed":
      case "error":
        return this.say(news.kind, news.text)
      case "failed":
        this.showPage(news.page?.replace("</head>", `${DIAGRAM_STYLE}</head>`))
        this.say("failed", news.text)
        this.part("replay").hidden = news.page === undefined
        return
      case "situation":
        return this.showSituation(news.page)
    }
  }

  private showSituation(page: string): void {
    this.showPage(page.replace(" autofocus>", " data-next>") + LINK_SCRIPT)
    const parsed = new DOMParser().parseFromString(page, "text/html")
    const steps = parsed.querySelectorAll("nav li").length
    const note = parsed.querySelector("header p")?.textContent ?? ""
    if (parsed.querySelector("#failure") !== null)
      this.say("failed", `These ${steps} steps break the protocol.`)
    else if (note.startsWith("No order breaks")) this.say("passed", note)
    else if (note.startsWith("The run ended")) this.say("failed", `The run has ${steps} steps.`)
    else if (note.startsWith("No violation")) this.say("ready", note)
    else this.say("ready", `Step ${steps}. Choose below what happens next.`)
  }

  /** Each page gets a new frame. In the old one it would add to the history of the browser. */
  private showPage(page?: string): void {
    const frame = Object.assign(document.createElement("iframe"), { title: "What happened" })
    // The page comes from a program that anybody may have written.
    frame.sandbox.add("allow-scripts", "allow-downloads")
    frame.srcdoc = page ?? ""
    this.part("picture").replaceChildren(...(page === undefined ? [] : [frame]))
  }

  private say(
    state: "ready" | "busy" | "passed" | "failed" | "error",
    text: string,
    share?: number
  ) {
    this.root.dataset["state"] = state
    this.part("status").textContent = text
    this.part("stop").disabled = state !== "busy"
    this.part("replay").hidden = true
    const progress = this.part<HTMLProgressElement>("progress")
    if (state === "busy" && share === undefined) progress.removeAttribute("value")
    else progress.value = share ?? 0
  }
}
