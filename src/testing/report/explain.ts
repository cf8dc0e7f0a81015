/** Shrinks a failed run of `Simulation.check`, then produces its failure report and diagram. */
import { toHex } from "../../base/bytes.ts"
import { sha256 } from "../../base/sha256.ts"
import { encoder } from "../../base/utf8.ts"
import { renderRunPage } from "../../telemetry/runPage.ts"
import type { Options } from "../simulationOptions.ts"
import type { CheckedRun, Property } from "../simulator/run/checkRun.ts"
import { writePage } from "../simulator/run/files.ts"
import { shrink } from "../simulator/run/shrink.ts"
import type { SimulateOptions } from "../simulator/run/simulateOptions.ts"
import type { Steps } from "../simulator/time/userCode.ts"
import { TIMEOUT_HINT, type TimeBudget } from "../timeBudget.ts"
import { makeReport, recordFailure } from "./report.ts"
import { formatReproduction } from "./reproduction.ts"

const INSTRUCTION =
  "To reproduce the run, pass these options to Simulation.check, or to ModelChecker.replay to " +
  "step through it."

const SHRINK_LIMIT_HINT = "Shrinking reached its limit, so some faults may be unrelated."
const NONDETERMINISM_HINT =
  "The seed does not reproduce this run, so a handler, a client or the property is " +
  "nondeterministic. Use Effect's Clock and Random instead of Date, Math.random and crypto, and " +
  "keep no state between runs."

/**
 * Returns the shrunk run's failure reason, and the full report as `message`. The run is repeated to
 * record it. If the repetition has a different hash of its events, the original failure is reported
 * with a hint about nondeterminism.
 *
 * @param userOptions the options that the user passed to `Simulation.check`
 */
export function* explain(
  userOptions: Options<any, any, never, unknown, any>,
  options: SimulateOptions,
  failed: CheckedRun & { readonly reason: string },
  property: Property | undefined,
  {
    mustStopShrinking,
    mustReport: shouldAbort
  }: Pick<TimeBudget, "mustStopShrinking" | "mustReport">
): Steps<{ readonly reason: string; readonly message: string }> {
  const { seed, spec } = options
  // These options select the seeds or observe the check. They do not affect a run.
  const { corpus: _, cpuSecondsMax: __, onProgress: ___, ...runOptions } = userOptions
  const reproduction = formatReproduction(INSTRUCTION, runOptions, seed)
  const title = `${spec.name}, seed ${seed}`
  const shrunk = yield* shrink(options, property, mustStopShrinking)
  const { reason, drop = new Set<number>() } = shrunk ?? {}
  const { hash, ...recorded } = yield* recordFailure(
    { ...options, drop, shouldAbort },
    title,
    property
  )
  if (reason === undefined || hash !== shrunk?.run.hash) {
    const { report } = makeReport(options, failed)
    const hint = mustStopShrinking() ? [TIMEOUT_HINT, ...reproduction] : [NONDETERMINISM_HINT]
    return { reason: failed.reason, message: [report, ...hint].join("\n") }
  }
  const page = renderRunPage(recorded)
  // Several tests of one protocol can fail with the same seed.
  const name = `${spec.name}-${seed}-${toHex(sha256(encoder.encode(page))).slice(0, 6)}`
  const path = writePage(userOptions.diagramDir, name, page)
  const caveat = shrunk.hasGivenUp ? [SHRINK_LIMIT_HINT] : []
  const lines = [recorded.failure, ...caveat, `Diagram: ${path}`, ...reproduction]
  return { reason, message: lines.join("\n") }
}
