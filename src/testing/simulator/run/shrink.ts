import type { CheckedRun } from "./checkRun.ts"
import { simulate } from "./simulate.ts"
import type { SimulateOptions } from "./simulateOptions.ts"

type RunOutcome = Pick<CheckedRun, "run" | "reason">

const checkGuarantees = (options: SimulateOptions): RunOutcome => {
  const run = simulate(options)
  return { run, reason: run.failure }
}

/** The search ends after this many steps of runs, which take about ten seconds. */
const STEPS_MAX = 100_000

/**
 * Leaves out planned faults of a failing run while it still fails. The run that is left needs each
 * of its faults to fail, unless the search took too long. Its failure may be another one.
 * @returns the last run that failed, and the numbers of the faults that were left out
 */
export const shrink = (
  options: SimulateOptions,
  check: (options: SimulateOptions) => RunOutcome = checkGuarantees
): (RunOutcome & { readonly drop: ReadonlySet<number> }) | undefined => {
  let drop = new Set(options.drop)
  let checked = check({ ...options, drop })
  if (checked.reason === undefined) return undefined
  const all = checked.run.faults.map((_, i) => i + 1)
  let steps = 0
  minimize(
    all.filter((number) => !drop.has(number)),
    (some) => {
      if (steps >= STEPS_MAX) return false
      const others = new Set(all.filter((number) => !some.includes(number)))
      const tried = check({ ...options, drop: others })
      steps += tried.run.steps
      if (tried.reason === undefined) return false
      drop = others
      checked = tried
      return true
    }
  )
  return { ...checked, drop }
}

/** Leaves out elements while the others still fail: first many at once, then one by one. */
export const minimize = <A>(
  all: ReadonlyArray<A>,
  fail: (some: ReadonlyArray<A>) => boolean
): ReadonlyArray<A> => {
  let left = all
  for (let size = Math.ceil(all.length / 2); size >= 1; size = Math.floor(size / 2)) {
    for (let at = 0; at < left.length; ) {
      const fewer = left.toSpliced(at, size)
      if (fail(fewer)) left = fewer
      else at += size
    }
  }
  return left
}
