/** Formats the report: one HTML file without scripts or links to other files. */
import { formatTuning } from "../plan.ts"
import { formatMachine, type Result } from "../results.ts"
import type { Plot } from "./charts.ts"
import { describeIntervals, listProcesses, listRatios, listResults, type Table } from "./tables.ts"

interface Report {
  readonly name: string
  readonly results: ReadonlyArray<Result>
  readonly plots: ReadonlyArray<Plot>
  /** The system that the ratios divide by each of the others. */
  readonly baseline: string
  /** Why some points have no results. */
  readonly omitted: ReadonlyArray<string>
  /** The number of runs that the experiment has when it is finished. */
  readonly planned: number
}

const WARNINGS: { readonly [warning: string]: string } = {
  "generator saturated":
    "A load generator could not keep up, so the system may be faster. Add generators or machines.",
  "machine saturated":
    "Processes competed for cores, so the results reflect their total CPU time. Add machines.",
  overloaded: "Calls queued up or failed. To find the system's capacity, use a closed loop.",
  "batches full": "Most calls were in full batches, so a higher batchMax may be faster.",
  "deadline reached": "Calls timed out. To see how long they would take, raise deadlineMs.",
  "timeout reached":
    "Without a fault, nodes waited for a decision for longer than timeoutMs. Raise timeoutMs.",
  "not warm": "The throughput was still rising. Lengthen the warm-up, or stop other programs.",
  "not recovered":
    "Calls still stalled in the last third of the measurement, and may never recover.",
  "short window":
    "The measurement lasted less than ten mean latencies, so its edges distort the throughput."
}

const STYLE = `
body { font: 15px/1.5 system-ui, sans-serif; color: #111; max-width: 1280px; margin: 2em auto }
body { padding: 0 1em }
figure { display: inline-block; margin: 0.5em 1em 0.5em 0; vertical-align: top }
figcaption { font-size: 11px; color: #555; max-width: 380px }
svg { width: 380px; max-width: 100%; height: auto }
.table { overflow-x: auto }
table { border-collapse: collapse; font-size: 13px; font-variant-numeric: tabular-nums }
th, td { padding: 0.25em 0.6em; border-bottom: 1px solid #ddd; text-align: left }
td { white-space: nowrap }
.warning { background: #fff4d6; padding: 0.5em 1em }`

const escapeHtml = (text: string): string =>
  text.replaceAll(/[&<>"]/g, (it) => `&#${it.charCodeAt(0)};`)

const element = (tag: string, text: string, attributes = ""): string =>
  `<${tag}${attributes}>${escapeHtml(text)}</${tag}>`

const formatTable = (table: Table): string => {
  const rows = table.map((row, i) => row.map((it) => element(i === 0 ? "th" : "td", it)).join(""))
  const body = rows.map((it) => `<tr>${it}</tr>\n`).join("")
  return `<div class="table"><table>\n${body}</table></div>`
}

const formatFigure = ({ section, file, svg }: Plot): string => {
  const image = svg.replace("<svg", `<svg role="img" aria-label="${section}"`)
  return `<figure>${image}${element("figcaption", `plots/${file}`)}</figure>`
}

const LOST_NOTE = "calls failed or did not finish. They count as infinitely slow."
const VIRTUAL_NOTE =
  "Virtual time charges less CPU time than real nodes use, and nothing for disks and clients. " +
  "Rely on its throughput and latency only where the network limits them."

export const formatReport = (report: Report): string => {
  const { name, results, plots, baseline, omitted, planned } = report
  const [{ target, bundle, settings }] = results as [Result]
  const count = (has: (result: Result) => boolean) => results.filter(has).length
  const failing = count(({ errors, unfinished }) => errors + unfinished > 0)
  const notes = [
    results.length < planned ? `Only ${results.length} of ${planned} runs are finished.` : [],
    omitted,
    target === "virtual" ? VIRTUAL_NOTE : [],
    failing > 0 ? `In ${failing} of ${results.length} runs, ${LOST_NOTE}` : [],
    Object.entries(WARNINGS).flatMap(([warning, advice]) => {
      const runs = count(({ warnings }) => warnings.includes(warning))
      return runs > 0 ? `In ${runs} of ${results.length} runs: ${warning}. ${advice}` : []
    })
  ].flat()
  const machines = new Map(results.flatMap((it) => it.machines).map((it) => [it.name, it]))
  const times = results.map(({ time }) => time).sort()
  const ratios = listRatios(results, baseline)
  const body = [
    element("h1", name),
    element("p", `Target: ${target}. ${formatTuning(results[0]!)} ${describeIntervals(results)}`),
    notes.map((note) => element("p", note, ' class="warning"')),
    [...Map.groupBy(plots, ({ section }) => section)].flatMap(([section, own]) => [
      element("h2", section),
      ...own.map(formatFigure)
    ]),
    element("h2", "Results"),
    formatTable(listResults(results)),
    ratios.length > 0 ? [element("h2", "Ratios of adjacent runs"), formatTable(ratios)] : [],
    element("h2", "Processes"),
    `<details><summary>CPU, memory and bytes of each process</summary>`,
    `${formatTable(listProcesses(results))}</details>`,
    element("h2", "Setup"),
    formatTable([
      ["Setting", "Value"],
      ["time", `${times[0]} to ${times.at(-1)}`],
      ["bundle (SHA-256)", bundle],
      ...Object.entries(settings)
        .map(([setting, value]) => [setting, JSON.stringify(value)])
        .filter(([, value]) => value !== "[]"),
      ...Array.from(machines.values(), (it) => [
        `machine ${it.name}`,
        `${formatMachine(it)}, ${it.memoryGiB} GiB, ${it.system}`
      ])
    ])
  ]
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
${element("title", `${name}: quorate bench`)}
<style>${STYLE}</style>
${body.flat().join("\n")}
</html>
`
}
