import { expect } from "@effect/vitest"
import { Effect } from "effect"
import type { Protocol, Service } from "quorate"
import { ModelChecker, type Verdict } from "quorate/testing"

/** Checks that `property` holds in every reachable state, and that the search is exhaustive. */
export const modelCheck = <Self>(
  protocol: Protocol<Self, never>,
  options: ModelChecker.Options<Self>,
  property: (group: ModelChecker.GroupState<Service.MethodsOf<Self>>) => Verdict
) =>
  Effect.map(ModelChecker.check(protocol, options, property), ({ isComplete }) =>
    expect(isComplete, "the model checker did not explore every state").toBe(true)
  )
