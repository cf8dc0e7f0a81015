/** Simulates one run and checks it against both Quorate's guarantees and a test's property. */

import { runToEnd } from "../../../base/runToEnd.ts"
import type { FailedVerdict, Verdict } from "../../linearizability/properties.ts"
import type { Steps } from "../time/userCode.ts"
import { type Run, toRunView } from "./run.ts"
import { simulateSteps } from "./simulate.ts"
import type { SimulateOptions, SimulationRun } from "./simulateOptions.ts"

export type Property = (run: Run<any>) => Verdict | ReadonlyArray<Verdict>

export interface CheckedRun {
  readonly run: SimulationRun
  /** The reason for the failure, or `undefined` if the run passed. */
  readonly reason: string | undefined
  /** True if the reason comes from the property, not from a built-in invariant. */
  readonly failedProperty: boolean
  /** The number of results that the property inspected, for detecting vacuous checks. */
  readonly resultsSeen: number
}

/** Like {@link checkSteps}, for protocols whose handlers use no promises. */
export const checkRun = (options: SimulateOptions, property: Property | undefined): CheckedRun =>
  runToEnd(checkSteps(options, property))

export function* checkSteps(options: SimulateOptions, property?: Property): Steps<CheckedRun> {
  let violation: FailedVerdict | undefined
  let resultsSeen = 0
  const run = yield* simulateSteps({
    ...options,
    findPending: (run) => {
      if (property === undefined) return undefined
      const onInspected = (answers: number): void => {
        resultsSeen += answers
      }
      const verdicts = run.trust.classes.flatMap(({ mustProgress }, classIndex) =>
        [property(toRunView(run, options, classIndex, onInspected))]
          .flat()
          // Ignore a failed liveness verdict if these nodes are not guaranteed to make progress.
          .filter((verdict) => verdict.holds || mustProgress || verdict.mayHoldLater !== true)
      )
      violation = pickFailure(verdicts)
      return violation?.mayHoldLater === true ? violation.reason : undefined
    }
  })
  const reason = run.failure ?? violation?.reason
  const failedProperty = violation !== undefined && reason!.endsWith(violation.reason)
  return { run, reason, failedProperty, resultsSeen }
}

/** Returns a failed verdict, preferring a safety violation to one that may still hold later. */
const pickFailure = (verdicts: ReadonlyArray<Verdict>): FailedVerdict | undefined => {
  const failed = verdicts.filter((verdict) => !verdict.holds)
  return failed.find(({ mayHoldLater }) => mayHoldLater !== true) ?? failed[0]
}
