/**
 * The page on which people choose what happens next in a group. Each choice is a link to another
 * page, so it needs no script, and the browser goes back.
 */

import type { ProtocolSpec } from "../../server/types/protocol.ts"
import { EXPLORER_STYLE } from "../../telemetry/gen/page.ts"
import { type MethodId, methodId } from "../../wire/messages/message.ts"
import type { Event } from "./automaton.ts"
import type { PlaceView, SituationView, StepView } from "./exploration.ts"

/** The path that searches for an order that breaks the property. */
export const FIND = "find"

const CUT = "The rest of this address cannot happen: the protocol or its calls have changed."
const HELP =
  "Choose what happens next. A message may arrive at any time, again, or never. " +
  "What is grey changes nothing. A click on an earlier step goes back to it."

export const explorerPage = (
  spec: ProtocolSpec,
  { steps, places, wrong, isCut }: SituationView,
  note = isCut ? CUT : HELP
): string => {
  const parts = new Parts(spec, places)
  // The key Enter lets one message after the other arrive, then a timer fires or time passes.
  const expected = places.flatMap((place) => place.steps.filter(isExpected))
  const messages = expected.filter(({ event }) => event.kind !== "timer" && event.kind !== "clock")
  const last = steps.at(-1)?.to ?? 0
  const next = messages.find(({ to }) => to >= last) ?? messages[0] ?? expected[0]
  return `<!doctype html>
<html lang="en">
  <head>
    <meta charset="utf-8" />
    <meta name="viewport" content="width=device-width" />
    <meta name="color-scheme" content="light dark" />
    <link rel="icon" href="data:," />
    <title>${safe(spec.name)}, step ${steps.length}</title>
    <style>${EXPLORER_STYLE}</style>
  </head>
  <body style="--client: ${places[0]!.name === "" ? 0 : 90}px; --nodes: ${places.length - 1}">
    <header>
      <div class="row">
        <h1>${safe(spec.name)}</h1>
        <a class="button" href="/">Begin again</a>
        <a class="button" href="/${FIND}">Find a violation</a>
      </div>
      ${wrong === undefined ? `<p>${safe(note)}</p>` : `<pre id="failure">${safe(wrong)}</pre>`}
    </header>
    <div class="columns">${places.map(({ name }) => `<b>${name}</b>`).join("")}</div>
    <nav aria-label="What has happened">
      <ol style="background: ${parts.lines}">${steps.map((step) => parts.row(step)).join("")}</ol>
    </nav>
    <main class="columns">${places.map((place) => parts.card(place, next)).join("")}</main>
  </body>
</html>
`
}

/** A simulated run has dozens of calls. They would push the votes of a node out of sight. */
const CHOICES_SHOWN = 6

const isExpected = ({ isFault, address }: StepView): boolean => !isFault && address !== undefined

/** Writes the parts of the page for one group. */
class Parts {
  private readonly places: ReadonlyArray<PlaceView>
  private readonly phases: ReadonlyArray<MethodId>

  constructor({ methods }: ProtocolSpec, places: ReadonlyArray<PlaceView>) {
    this.places = places
    const phases = methods.filter(({ call }) => call === "phase")
    this.phases = phases.map(({ fullName }) => methodId(fullName))
  }

  /** The lines of the client and the nodes. */
  get lines(): string {
    return this.places
      .map((_, column) => `linear-gradient(var(--line) 0 0) ${x(column)} 0 / 1px 100% no-repeat`)
      .join()
  }

  /** A step that has happened, as an arrow between two lines. */
  row({ from, to, event, text, address }: StepView): string {
    const [start, end] = [this.column(from), this.column(to)]
    const [first, last] = start < end ? [start, end] : [end, start]
    const way = start === end ? "own" : start < end ? "right" : "left"
    const style = `left: ${x(first)}; right: calc(100% - ${x(last)})`
    // A long text has room at the other side.
    const side = 2 * first > this.places.length ? " ended" : ""
    return `<li><a href="/${address}" title="${safe(text)}" style="${this.colour(event)}">
      <span class="${way}${side}" style="${style}">${brief(text)}</span></a></li>`
  }

  /** A card shows what a node knows, and what can happen to it. */
  card({ name, inside, steps }: PlaceView, next: StepView | undefined): string {
    if (inside === undefined) return "<span></span>"
    const { states, votes, results } = inside
    const counted = votes.map(([place, some]) => {
      const rows = some.map(({ text, authors }) => {
        const from = authors.map((author) => `<b>${author}</b>`).join("")
        return `<tr><td title="${safe(text)}">${brief(text)}</td><td>${from}</td></tr>`
      })
      return `<h3>Votes of ${safe(place)}</h3><table>${rows.join("")}</table>`
    })
    const list = (some: (step: StepView) => boolean): string => {
      const all = steps.filter(some)
      const shown = all.filter((step, i) => i < CHOICES_SHOWN || step === next)
      const more = all.filter((step) => !shown.includes(step))
      const [first, others] = [shown, more].map((part) =>
        part.map((step) => this.choice(step, step === next)).join("")
      )
      if (more.length === 0) return first!
      return `${first}<details><summary>${more.length} more</summary>${others}</details>`
    }
    const faults = list(({ isFault, address }) => isFault && address !== undefined)
    return `<section aria-label="${name}">
      ${states.map((state) => `<pre>${safe(withoutDigests(state))}</pre>`).join("")}
      ${results.map((result) => `<p><i class="diamond"></i> ${safe(result)}</p>`).join("")}
      ${list(isExpected)}
      ${faults === "" ? "" : `<h3>Faults</h3>${faults}`}
      ${counted.join("")}
      ${list(({ address }) => address === undefined)}
    </section>`
  }

  private choice({ from, to, event, text, address }: StepView, isNext: boolean): string {
    const sender = from > 0 ? from : this.places[this.column(from)]!.name
    const content = `${from === to ? "" : `<b>${sender}</b> `}${brief(text)}`
    const about = `class="step" title="${safe(text)}"`
    if (address === undefined) return `<span ${about}>${content}</span>`
    const focus = isNext ? " autofocus" : ""
    return `<a ${about} href="/${address}" style="${this.colour(event)}"${focus}>${content}</a>`
  }

  /** The colour that the phase has in a diagram of a recorded run. */
  private colour(event: Event): string {
    if (event.kind === "restart") return "--own: var(--bad)"
    if (event.kind !== "phase") return "--own: var(--request)"
    return `--own: var(--phase-${this.phases.indexOf(event.message.method) % 6})`
  }

  private column(of: number): number {
    return this.places.findIndex(({ place }) => place === of)
  }
}

/** Returns where the line of a column stands. The column of the client is narrow. */
const x = (column: number): string =>
  column === 0 ? "calc(var(--client) / 2)" : `calc(var(--client) + ${column - 0.5} * var(--node))`

const ESCAPES: { readonly [character: string]: string } = {
  "&": "&amp;",
  "<": "&lt;",
  '"': "&quot;"
}
/** Texts never become markup. */
const safe = (text: string): string => text.replace(/[&<"]/g, (character) => ESCAPES[character]!)

const withoutDigests = (text: string): string => text.replace(/(0x[0-9a-f]{8})[0-9a-f]{8,}/g, "$1…")

const BRIEF_MAX = 120
const brief = (text: string): string => {
  const shorter = withoutDigests(text)
  return safe(shorter.length > BRIEF_MAX ? `${shorter.slice(0, BRIEF_MAX)}…` : shorter)
}
