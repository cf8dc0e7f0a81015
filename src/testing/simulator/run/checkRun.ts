/** Simulates one run and checks it against both Quorate's guarantees and a test's property. */

import { runToEnd } from "../../../base/runToEnd.ts"
import {
  type FailedVerdict,
  listFailures,
  type Property as PropertyOf
} from "../../linearizability/properties.ts"
import { formatReason, type Violation } from "../../linearizability/propertyViolation.ts"
import type { Steps } from "../time/userCode.ts"
import { type Run, toRunView } from "./run.ts"
import { simulateSteps } from "./simulate.ts"
import type { SimulateOptions, SimulationRun } from "./simulateOptions.ts"

export type Property = PropertyOf<Run<any, any>>

export interface CheckedRun {
  readonly run: SimulationRun
  /** The violation of a guarantee or of the property, or `undefined` if the run passed. */
  readonly violation: Violation | undefined
  /** The text of `violation`. */
  readonly reason: string | undefined
  /** The number of results that the property inspected, for detecting vacuous checks. */
  readonly resultsSeen: number
  /** True if the property read `faultsEndMs`. It then needs operations that began after that. */
  readonly readsFaultsEnd: boolean
}

/** Like {@link checkSteps}, for protocols whose handlers use no promises. */
export const checkRun = (options: SimulateOptions, property: Property | undefined): CheckedRun =>
  runToEnd(checkSteps(options, property))

export function* checkSteps(options: SimulateOptions, property?: Property): Steps<CheckedRun> {
  let verdict: FailedVerdict | undefined
  let resultsSeen = 0
  let readsFaultsEnd = false
  const run = yield* simulateSteps({
    ...options,
    hasFailed: () => verdict !== undefined,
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
      verdict = failures.find(({ mayHoldLater }) => mayHoldLater !== true) ?? failures[0]
      return verdict?.mayHoldLater === true ? toViolation(verdict) : undefined
    }
  })
  const violation = run.isAborted ? undefined : (run.violation ?? (verdict && toViolation(verdict)))
  const reason = violation && formatReason(violation)
  return { run, violation, reason, resultsSeen, readsFaultsEnd }
}

/** A test that rewords the verdict of a built-in property is responsible for the new reason. */
const toViolation = ({ violation, reason, mayHoldLater }: FailedVerdict): Violation =>
  violation !== undefined && formatReason(violation) === reason
    ? violation
    : { property: mayHoldLater === true ? "test liveness" : "test", detail: reason }
