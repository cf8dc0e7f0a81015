import assert from "node:assert"
import * as Effect from "effect/Effect"
import type { Protocol, Service } from "quorate"
import { ModelChecker, type Verdict } from "quorate/testing"
import type { Counterexample } from "../bug.ts"

type Property<Self> = (group: ModelChecker.GroupState<Service.MethodsOf<Self>>) => Verdict

/**
 * Returns a function that takes the length of a bug's shortest counterexample. Bugs share the
 * search, so that the correct protocol is checked only once. That check must be exhaustive unless
 * `statesMax` is set.
 */
export const makeModelCheck = <Self>(
  protocol: Protocol<Self, never>,
  group: ModelChecker.Options<Self>,
  property?: Property<Self>
): ((steps: number) => Counterexample) => {
  const options = { ...group, cpuSecondsMax: 300 }
  const search = Effect.gen(function* () {
    const { isComplete, boundsReached } = yield* ModelChecker.check(protocol, options, property)
    assert(isComplete || boundsReached.includes("statesMax"), "the search timed out")
    return undefined
  }).pipe(Effect.catchTag("CounterexampleError", Effect.succeed))
  let result: Promise<ModelChecker.CounterexampleError | undefined> | undefined
  return (steps) => async () => {
    result ??= Effect.runPromise(search)
    const found = await result
    if (found !== undefined) assert.equal(found.trace.length, steps, found.message)
    return found?.reason
  }
}
