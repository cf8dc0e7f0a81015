/** Simulates one run and checks it against both Quorate's guarantees and a test's property. */

import { runToEnd } from "../../../base/runToEnd.ts"
import {
  type FailedVerdict,
  listFailures,
  type Property as PropertyOf
} from "../../linearizability/properties.ts"
import type { Steps } from "../time/userCode.ts"
import { type Run, toRunView } from "./run.ts"
import { simulateSteps } from "./simulate.ts"
import type { SimulateOptions, SimulationRun } from "./simulateOptions.ts"

export type Property = PropertyOf<Run<any, any>>

export interface CheckedRun {
  readonly run: SimulationRun
  /** The reason for the failure, or `undefined` if the run passed. */
  readonly reason: string | undefined
  /** True if the reason comes from the property, not from a built-in invariant. */
  readonly failedProperty: boolean
  /** The number of results that the property inspected, for detecting vacuous checks. */
  readonly resultsSeen: number
  /** True if the property read `faultsEndMs`. It then needs operations that began after that. */
  readonly readsFaultsEnd: boolean
}

/** Like {@link checkSteps}, for protocols whose handlers use no promises. */
export const checkRun = (options: SimulateOptions, property: Property | undefined): CheckedRun =>
  runToEnd(checkSteps(options, property))

export function* checkSteps(options: SimulateOptions, property?: Property): Steps<CheckedRun> {
  let violation: FailedVerdict | undefined
  let resultsSeen = 0
  let readsFaultsEnd = false
  const run = yield* simulateSteps({
    ...options,
    hasFailed: () => violation !== undefined,
    findPending: (run) => {
      if (property === undefined) return undefined
      const onInspected = (answers: number): void => {
        resultsSeen += answers
      }
      const getFaultsEndMs = (): number => {
        readsFaultsEnd = true
        return run.faultsEndMs
      }
      const toView = (classIndex: number) =>
        Object.defineProperty(toRunView(run, options, classIndex, onInspected), "faultsEndMs", {
          get: getFaultsEndMs
        })
      const failures = run.trust.classes.flatMap(({ mustProgress }, classIndex) =>
        listFailures(property, toView(classIndex))
          // Ignore a failed liveness verdict if these nodes are not guaranteed to make progress.
          .filter(({ mayHoldLater }) => mustProgress || mayHoldLater !== true)
      )
      violation = failures.find(({ mayHoldLater }) => mayHoldLater !== true) ?? failures[0]
      return violation?.mayHoldLater === true ? violation.reason : undefined
    }
  })
  const reason = run.isAborted ? undefined : (run.failure ?? violation?.reason)
  const failedProperty = violation !== undefined && reason?.endsWith(violation.reason) === true
  return { run, reason, failedProperty, resultsSeen, readsFaultsEnd }
}
