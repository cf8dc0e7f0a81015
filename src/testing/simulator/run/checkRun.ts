/** Runs a protocol once, and checks the run by Quorate's promises and by a property. */
import type { Broken, Verdict } from "../../linearizability/properties.ts"
import { type Run, runOf } from "./run.ts"
import { simulate } from "./simulate.ts"
import type { SimulateOptions, SimulationRun } from "./simulateOptions.ts"

export type Property = (run: Run<any>) => Verdict | ReadonlyArray<Verdict>

export interface CheckedRun {
  readonly run: SimulationRun
  /** Why the run fails, if it does. */
  readonly why: string | undefined
  /** The number of answers that the property looked at. */
  readonly seen: number
}

export const checkRun = (options: SimulateOptions, property: Property | undefined): CheckedRun => {
  let broken: Broken | undefined
  let seen = 0
  const run = simulate({
    ...options,
    awaits: (run) => {
      if (property === undefined) return undefined
      const look = (answers: number): void => {
        seen += answers
      }
      const verdicts = run.trust.classes.flatMap(({ isServed }, at) =>
        [property(runOf(run, options.spec, at, look))]
          .flat()
          // Who may wait for ever may also never do what is missing yet.
          .filter((verdict) => verdict.holds || isServed || verdict.yet !== true)
      )
      broken = firstBroken(verdicts)
      return broken?.yet === true ? broken.why : undefined
    }
  })
  return { run, why: run.failure ?? broken?.why, seen }
}

/** Prefers what can never hold any more. */
const firstBroken = (verdicts: ReadonlyArray<Verdict>): Broken | undefined => {
  const broken = verdicts.filter((verdict) => !verdict.holds)
  return broken.find(({ yet }) => yet !== true) ?? broken[0]
}
