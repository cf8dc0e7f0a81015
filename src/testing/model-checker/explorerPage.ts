/**
 * Renders the interactive stepper as HTML. Each enabled step is a link to the resulting state, so
 * the page needs no script, and the browser's back button undoes a step.
 */

import type { ProtocolSpec } from "../../server/engine/types/protocol.ts"
import { EXPLORER_STYLE } from "../../telemetry/gen/page.ts"
import { getMethodId, type MethodId } from "../../wire/messages/message.ts"
import type { Event } from "./automaton.ts"
import type { ColumnView, StateView, StepView } from "./exploration.ts"

/** The URL path that searches for a counterexample. */
export const FIND_PATH = "find"

const TRUNCATED_NOTE =
  "The remaining steps in this URL cannot be replayed, because the protocol or its calls changed."
const HELP =
  "Choose the next step. Messages can be delayed, duplicated or lost. " +
  "Gray steps do not change the state. Click an earlier step to return to it."

export const renderExplorerPage = (
  spec: ProtocolSpec,
  { steps, columns, violation, isTruncated }: StateView,
  note = isTruncated ? TRUNCATED_NOTE : HELP
): string => {
  const page = new PageRenderer(spec, columns)
  // Autofocus a default step, so that pressing Enter delivers the messages one at a time, and then
  // fires a timer or advances a clock.
  const expected = columns.flatMap((column) => column.steps.filter(isExpected))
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
    <title>${escapeHtml(spec.name)}, step ${steps.length}</title>
    <style>${EXPLORER_STYLE}</style>
  </head>
  <body style="--client: ${columns[0]!.name === "" ? 0 : 90}px; --nodes: ${columns.length - 1}">
    <header>
      <div class="row">
        <h1>${escapeHtml(spec.name)}</h1>
        <a class="button" href="/">Start over</a>
        <a class="button" href="/${FIND_PATH}">Find a counterexample</a>
      </div>
      ${
        violation === undefined
          ? `<p>${escapeHtml(note)}</p>`
          : `<pre id="failure">${escapeHtml(violation)}</pre>`
      }
    </header>
    <div class="columns">${columns.map(({ name }) => `<b>${name}</b>`).join("")}</div>
    <nav aria-label="Steps taken">
      <ol style="background: ${page.lines}">${steps
        .map((step) => page.renderRow(step))
        .join("")}</ol>
    </nav>
    <main class="columns">${columns.map((column) => page.renderCard(column, next)).join("")}</main>
  </body>
</html>
`
}

/** The number of steps listed before the rest collapse, so that they do not hide a node's votes. */
const CHOICES_SHOWN = 6

const isExpected = ({ isFault, address }: StepView): boolean => !isFault && address !== undefined

/** Renders the sequence diagram and the process cards. */
class PageRenderer {
  private readonly columns: ReadonlyArray<ColumnView>
  private readonly phases: ReadonlyArray<MethodId>

  constructor({ methods }: ProtocolSpec, columns: ReadonlyArray<ColumnView>) {
    this.columns = columns
    const phases = methods.filter(({ call }) => call === "phase")
    this.phases = phases.map(({ fullName }) => getMethodId(fullName))
  }

  /** The CSS background that draws a lifeline for each column. */
  get lines(): string {
    return this.columns
      .map(
        (_, column) =>
          `linear-gradient(var(--line) 0 0) ${getColumnX(column)} 0 / 1px 100% no-repeat`
      )
      .join()
  }

  /** Renders a past step as an arrow between two lifelines. */
  renderRow({ from, to, event, text, address }: StepView): string {
    const [start, end] = [this.getColumn(from), this.getColumn(to)]
    const [first, last] = start < end ? [start, end] : [end, start]
    const direction = start === end ? "own" : start < end ? "right" : "left"
    const style = `left: ${getColumnX(first)}; right: calc(100% - ${getColumnX(last)})`
    // In the right half of the diagram, a long label extends to the left, where there is space.
    const side = 2 * first > this.columns.length ? " ended" : ""
    return `<li><a href="/${address}" title="${escapeHtml(text)}" style="${this.getColor(event)}">
      <span class="${direction}${side}" style="${style}">${abbreviate(text)}</span></a></li>`
  }

  /** Renders a card with a process's state, results, votes and enabled steps. */
  renderCard({ name, details, steps }: ColumnView, next: StepView | undefined): string {
    if (details === undefined) return "<span></span>"
    const { states, votes, results } = details
    const counted = votes.map(([instance, groups]) => {
      const rows = groups.map(({ text, authors }) => {
        const from = authors.map((author) => `<b>${author}</b>`).join("")
        return `<tr><td title="${escapeHtml(text)}">${abbreviate(text)}</td><td>${from}</td></tr>`
      })
      return `<h3>Votes for ${escapeHtml(instance)}</h3><table>${rows.join("")}</table>`
    })
    const list = (predicate: (step: StepView) => boolean): string => {
      const all = steps.filter(predicate)
      const shown = all.filter((step, i) => i < CHOICES_SHOWN || step === next)
      const collapsed = all.filter((step) => !shown.includes(step))
      const [first, others] = [shown, collapsed].map((part) =>
        part.map((step) => this.renderChoice(step, step === next)).join("")
      )
      if (collapsed.length === 0) return first!
      return `${first}<details><summary>${collapsed.length} more</summary>${others}</details>`
    }
    const faults = list(({ isFault, address }) => isFault && address !== undefined)
    return `<section aria-label="${name}">
      ${states.map((state) => `<pre>${escapeHtml(shortenDigests(state))}</pre>`).join("")}
      ${results.map((result) => `<p><i class="diamond"></i> ${escapeHtml(result)}</p>`).join("")}
      ${list(isExpected)}
      ${faults === "" ? "" : `<h3>Faults</h3>${faults}`}
      ${counted.join("")}
      ${list(({ address }) => address === undefined)}
    </section>`
  }

  private renderChoice({ from, to, event, text, address }: StepView, isNext: boolean): string {
    const sender = from > 0 ? from : this.columns[this.getColumn(from)]!.name
    const content = `${from === to ? "" : `<b>${sender}</b> `}${abbreviate(text)}`
    const attrs = `class="step" title="${escapeHtml(text)}"`
    if (address === undefined) return `<span ${attrs}>${content}</span>`
    const focus = isNext ? " autofocus" : ""
    return `<a ${attrs} href="/${address}" style="${this.getColor(event)}"${focus}>${content}</a>`
  }

  /** Returns the event's color, which matches the trace viewer's. */
  private getColor(event: Event): string {
    if (event.kind === "restart") return "--own: var(--bad)"
    if (event.kind !== "phase") return "--own: var(--request)"
    return `--own: var(--phase-${this.phases.indexOf(event.message.method) % 6})`
  }

  private getColumn(columnId: number): number {
    return this.columns.findIndex(({ id }) => id === columnId)
  }
}

/** Returns the horizontal position of a column's lifeline. Column 0 is narrower than the rest. */
const getColumnX = (column: number): string =>
  column === 0 ? "calc(var(--client) / 2)" : `calc(var(--client) + ${column - 0.5} * var(--node))`

const ESCAPES: { readonly [character: string]: string } = {
  "&": "&amp;",
  "<": "&lt;",
  '"': "&quot;"
}
/** Escapes text for use in element content or a double-quoted attribute. */
const escapeHtml = (text: string): string =>
  text.replace(/[&<"]/g, (character) => ESCAPES[character]!)

const shortenDigests = (text: string): string => text.replace(/(0x[0-9a-f]{8})[0-9a-f]{8,}/g, "$1…")

const BRIEF_MAX = 120
const abbreviate = (text: string): string => {
  const shorter = shortenDigests(text)
  return escapeHtml(shorter.length > BRIEF_MAX ? `${shorter.slice(0, BRIEF_MAX)}…` : shorter)
}
