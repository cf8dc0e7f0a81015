/** Embeds the simulator's HTML pages in the playground. */
import type { Diagram } from "./worker/events.ts"

/** The playground's status line already reports the failure, so the diagram can use its space. */
const RUN_STYLE = `<style>
  header #failure, footer { display: none }
  @media (max-width: 1100px) {
    main { flex-direction: column }
    #panel { width: auto; height: 22%; border-top: 1px solid var(--line); border-left: 0 }
  }
</style>`

const SHOW_FIRST_CALL = `<script>{
  const calls = document.querySelector("#calls")
  calls.value = "0"
  calls.dispatchEvent(new Event("change"))
}</script>`

/** The stepper's links normally go to a server. Here, the page forwards them to the worker. */
const FORWARD_LINKS = `<script>
  onclick = (event) => {
    const link = event.target.closest("a")
    if (link === null) return
    event.preventDefault()
    parent.postMessage(link.getAttribute("href").slice(1), "*")
  }
  document.querySelector("[data-next]")?.focus({ preventScroll: true })
</script>`

const DISABLE_AUTOFOCUS = "<script>HTMLElement.prototype.focus = () => {}</script>"

/**
 * Creates a new frame for each page, because reusing a frame would add browser history entries.
 * @param isPreview a preview can arrive while the user is typing, so it must not take the focus
 */
export const createFrame = (diagram: Diagram, isPreview: boolean): HTMLIFrameElement => {
  const frame = Object.assign(document.createElement("iframe"), { title: "Message diagram" })
  // The page comes from a program that anyone may have written.
  frame.sandbox.add("allow-scripts", "allow-downloads")
  const html = diagram.html.replace("<head>", `<head>${isPreview ? DISABLE_AUTOFOCUS : ""}`)
  frame.srcdoc =
    diagram.kind === "stepper"
      ? html.replace(" autofocus>", " data-next>") + FORWARD_LINKS
      : html.replace("</head>", `${RUN_STYLE}</head>`) +
        (diagram.showsFirstCall ? SHOW_FIRST_CALL : "")
  return frame
}
