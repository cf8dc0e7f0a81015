/** The part of `@effect/vitest` that tests of the playground get. */
import type { Effect } from "effect/Effect"

type Test = () => Effect<unknown, unknown>

/** The tests that files have declared. */
export const tests: Array<Test> = []

export const it = {
  /** Declares a test. The playground runs its `Simulation.check` or its `ModelChecker.check`. */
  effect: (_name: string, test: Test): void => void tests.push(test)
}

export const expect = <A>(actual: A): { toBe(expected: A): void } => ({
  toBe: (expected) => {
    if (!Object.is(actual, expected)) throw new Error(`expected ${expected}, and got ${actual}`)
  }
})
