/** Runs a test's `Simulation.check` and draws one of its runs. */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import { ModelChecker, Simulation } from "quorate/testing"
import {
  formatCoverage,
  formatUntested,
  recordRun,
  renderRunPage,
  type SimulateOptions,
  toSimulateOptions
} from "../../../../src/testing/internal.ts"
import { formatCount } from "../formatCount.ts"
import type { Checks } from "./checks.ts"
import type { Diagram, WorkerEvent } from "./events.ts"
import { followLink } from "./modelCheck.ts"
import { captured } from "./platform.ts"

type Check = NonNullable<Checks["simulation"]>

/** The options that the user has set on the page. They override the test's options. */
export interface Overrides extends Pick<Check[1], "nodes" | "byzantine" | "faults"> {
  readonly runs: number
  readonly seed: number
}

let replay: Effect.Effect<WorkerEvent> = Effect.die("no failed run to replay")

/** Opens the run that failed in the stepper. */
export const replayFailure = (): Effect.Effect<WorkerEvent> => replay

export const simulate = (
  [protocol, testOptions, property]: Check,
  overrides: Overrides,
  report: (event: WorkerEvent) => void
): Effect.Effect<WorkerEvent> => {
  const { runs, seed } = overrides
  const onProgress = ({ runs: done }: Simulation.SimulationResult): void =>
    report({ kind: "progress", text: `Simulating: ${done} of ${runs} runs`, fraction: done / runs })
  const options = { ...testOptions, ...overrides, onProgress }
  const firstRun = { ...toSimulateOptions(protocol, options, Context.empty()), seed }
  return Effect.match(Simulation.check(protocol, options, property), {
    onSuccess: ({ runs, completed, coverage }) => ({
      kind: "passed",
      text: [
        `${formatCount(runs, "run")} passed, with ${formatCount(completed, "completed call")}. ` +
          `The diagram shows the first call of seed ${seed}.`,
        ...formatCoverage(coverage),
        ...formatUntested(coverage)
      ].join("\n"),
      diagram: { ...drawRun(firstRun, `seed ${seed}`), showsFirstCall: true }
    }),
    onFailure: ({ seed, message }) => {
      // There is no run to show if the runs prove nothing or the failure is nondeterministic.
      if (captured.page === undefined) return { kind: "failed", text: message }
      replay = Effect.scoped(
        Effect.flatMap(ModelChecker.replay(protocol, { ...options, seed }, property), followLink)
      )
      // The rest of the report is a file path and code to paste, which do not apply here.
      const text = message.split("\nDiagram: ")[0]!
      return { kind: "failed", text, diagram: { kind: "run", html: captured.page } }
    }
  })
}

/** Draws the protocol's normal case: one client, no faults and no Byzantine nodes. */
export const previewSimulation = ([protocol, options]: Check): Effect.Effect<Diagram> =>
  Effect.sync(() => {
    const all = toSimulateOptions(protocol, options, Context.empty())
    const workload =
      all.choices.length > 0
        ? { programs: [], clients: 1, callsPerClient: 1 }
        : { programs: all.programs!.slice(0, 1) }
    return drawRun({ ...all, ...workload, faults: "none", byzantine: 0, seed: 1 }, "fault-free run")
  })

const drawRun = (options: SimulateOptions, label: string): Diagram => ({
  kind: "run",
  html: renderRunPage(recordRun(options, { title: `${options.spec.name}, ${label}` }))
})
