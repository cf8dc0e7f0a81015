/** Explains a failed run to a person. */
import { renderRunPage } from "../../../telemetry/runPage.ts"
import { formatOperation } from "../../linearizability/formatViolation.ts"
import { type CheckedRun, checkRun, type Property } from "./checkRun.ts"
import { formatFault } from "./faults.ts"
import { writePage } from "./files.ts"
import { drawWindows } from "./randomGroup.ts"
import { recordRun } from "./recordRun.ts"
import { shrink } from "./shrink.ts"
import type { SimulateOptions, SimulationRun } from "./simulateOptions.ts"

const OPERATIONS_SHOWN = 6

export interface Explanation {
  readonly reason: string
  /**
   * What went wrong, the faults that it needs, the last operations, the calls that repeat the run
   * and step through it, and the path of a page that shows it.
   */
  readonly message: string
}

const NONDETERMINISM_HINT =
  "The seed does not repeat this run: a handler, a client or the property reads something else. " +
  "Take time and random numbers from Effect's Clock and Random, not from Date, Math or crypto."

/** Repeats a failed run with as few faults as possible, and writes the page that shows it. */
export const explain = (
  options: SimulateOptions,
  failed: { readonly run: SimulationRun; readonly reason: string },
  property: Property | undefined,
  folder: string | undefined
): Explanation => {
  const { seed, spec } = options
  const runAgain = (one: SimulateOptions): CheckedRun => checkRun(one, property)
  const isSame = runAgain(options).run.hash === failed.run.hash
  const again = isSame ? shrink(options, runAgain) : undefined
  if (again?.reason === undefined)
    return { reason: failed.reason, message: `${failed.reason}\n${NONDETERMINISM_HINT}` }
  const { run, reason, drop } = again
  const failure = [
    reason,
    ...formatWindows(options),
    ...formatFaults(run, drop),
    ...formatLastOperations(run, reason)
  ].join("\n")
  const about = { title: `${spec.name}, seed ${seed}`, failure }
  const page = renderRunPage(recordRun({ ...options, drop }, about, runAgain))
  const message = [
    failure,
    `Repeat it: Simulation.check(${spec.name}, { …, seed: ${seed}, runs: 1 })`,
    `Step through it: ModelChecker.replay(${spec.name}, { …, seed: ${seed} }, …)`,
    `Look at it: ${writePage(folder, `${spec.name}-${seed}`, page)}`
  ]
  return { reason, message: message.join("\n") }
}

const formatWindows = (options: SimulateOptions): ReadonlyArray<string> => {
  const declared = options.spec.stateful?.lanes ?? {}
  const drawn = Object.entries(drawWindows(options).spec.stateful?.lanes ?? {})
  const small = drawn.filter(([name, { window }]) => window !== declared[name]?.window)
  const names = small.map(([name, { window }]) => `${name} ${window}`)
  return names.length === 0 ? [] : [`The run gives lanes small windows: ${names.join(", ")}.`]
}

const formatFaults = (
  { faults }: SimulationRun,
  drop: ReadonlySet<number>
): ReadonlyArray<string> => {
  const left = faults.filter((_, i) => !drop.has(i + 1))
  if (left.length === 0) return ["It fails without any fault."]
  return [
    "It fails only with these faults:",
    ...left.map((fault) => `  at ${fault.atMs} ms: ${formatFault(fault)}`)
  ]
}

/** None if the reason names those that matter. */
const formatLastOperations = (run: SimulationRun, reason: string): ReadonlyArray<string> => {
  const history = run.operations.length > 0 ? run.operations : run.calls
  if (history.length === 0 || /^ *client /m.test(reason)) return []
  const last = history.slice(-OPERATIONS_SHOWN).map((one) => `  ${formatOperation(one)}`)
  return ["The last operations of clients:", ...last]
}
