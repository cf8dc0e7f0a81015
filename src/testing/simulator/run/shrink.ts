/** Shrinks a failing run to a small set of faults, using a simple form of delta debugging. */
import type { Steps } from "../time/userCode.ts"
import { type CheckedRun, checkSteps, type Property } from "./checkRun.ts"
import type { SimulateOptions } from "./simulateOptions.ts"

interface Shrunk {
  /** The one-based positions of the removed faults. */
  readonly drop: ReadonlySet<number>
  /** Whether the budget was spent before every fault had been tried. */
  readonly hasGivenUp: boolean
}

/** The budget for shrinking, in simulated events over all attempts. It takes about ten seconds. */
const STEPS_MAX = 400_000

/**
 * Removes planned faults from a failing run for as long as the run still fails, or until the budget
 * is spent. The shrunk run may fail for a different reason than the original.
 *
 * @returns the last failing run, or `undefined` if the original run passes or is aborted
 */
export function* shrink(
  options: SimulateOptions,
  property?: Property,
  shouldAbort = () => false
): Steps<(CheckedRun & Shrunk) | undefined> {
  let drop = new Set(options.drop)
  let checked = yield* checkSteps({ ...options, drop, shouldAbort }, property)
  if (checked.reason === undefined) return undefined
  const all = Array.from({ length: checked.run.plannedFaults }, (_, i) => i + 1)
  let steps = 0
  const isSpent = () => steps >= STEPS_MAX || shouldAbort()
  function* stillFails(kept: ReadonlyArray<number>): Steps<boolean> {
    if (isSpent()) return false
    const removed = new Set(all.filter((position) => !kept.includes(position)))
    const tried = yield* checkSteps({ ...options, drop: removed, shouldAbort }, property)
    steps += tried.run.steps
    if (tried.reason === undefined) return false
    drop = removed
    checked = tried
    return true
  }
  // Removing a fault changes when the later ones are triggered. A pass can therefore leave faults
  // that no longer occur, or that have become unnecessary, so repeat it while it makes progress.
  for (let dropped = -1; drop.size > dropped;) {
    dropped = drop.size
    const kept = all.filter((position) => !drop.has(position))
    const injected = kept.filter((it) => checked.run.faults.some(({ position }) => position === it))
    const suffices = injected.length < kept.length && (yield* stillFails(injected))
    const candidates = listCandidates(suffices ? injected : kept)
    for (let next = candidates.next(); !next.done;)
      next = candidates.next(yield* stillFails(next.value))
  }
  return { ...checked, drop, hasGivenUp: isSpent() }
}

/** Removes elements while the remainder still fails, in chunks that halve down to one element. */
export const minimize = <A>(
  all: ReadonlyArray<A>,
  stillFails: (some: ReadonlyArray<A>) => boolean
): ReadonlyArray<A> => {
  const candidates = listCandidates(all)
  let next = candidates.next()
  while (!next.done) next = candidates.next(stillFails(next.value))
  return next.value
}

/** Yields the subsets that {@link minimize} tries, and is told whether each still fails. */
function* listCandidates<A>(
  all: ReadonlyArray<A>
): Generator<ReadonlyArray<A>, ReadonlyArray<A>, boolean> {
  let remaining = all
  for (let size = Math.ceil(all.length / 2); size >= 1; size = Math.floor(size / 2)) {
    for (let start = 0; start < remaining.length;) {
      const fewer = remaining.toSpliced(start, size)
      if (yield fewer) remaining = fewer
      else start += size
    }
  }
  return remaining
}
