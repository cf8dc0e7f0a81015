/** Reads the page's colors, which its style sheet defines for the light and dark themes. */
import { createElement } from "./elements.ts"
import { toLocalName } from "./names.ts"
import type { Theme } from "./paint.ts"
import type { Run } from "./run.ts"

/** Returns the key, label and CSS color variable of each message group, in legend order. */
export const listLegendEntries = (run: Run): ReadonlyArray<readonly [string, string, string]> => [
  ["request", "requests", "--request"],
  ...run.phases.map((phase, i) => [phase, toLocalName(phase), `--phase-${i % 6}`] as const),
  ["reply", "replies", "--reply"],
  ["control", "control messages", "--control"]
]

/** A canvas cannot use CSS variables, so a hidden element resolves them to concrete colors. */
export const readTheme = (run: Run): Theme => {
  const probe = createElement("i", { hidden: true })
  document.body.append(probe)
  const resolveColor = (name: string): string => {
    probe.style.color = `var(${name})`
    return getComputedStyle(probe).color
  }
  const groups = new Map(
    listLegendEntries(run).map(([group, , name]) => [group, resolveColor(name)])
  )
  const [ink, muted, line] = [
    resolveColor("--ink"),
    resolveColor("--muted"),
    resolveColor("--line")
  ]
  const place = resolveColor("--place")
  const [surface, bad, accent] = [
    resolveColor("--surface"),
    resolveColor("--bad"),
    resolveColor("--accent")
  ]
  probe.remove()
  return { ink, muted, line, place, surface, bad, accent, groups }
}
