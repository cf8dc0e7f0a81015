import { expect } from "@effect/vitest"
import { Effect } from "effect"
import type { Protocol, Service } from "quorate"
import { ModelChecker, type Verdict } from "quorate/testing"

type Property<Self> = (group: ModelChecker.GroupState<Service.MethodsOf<Self>>) => Verdict

/** The buggy and correct versions of a protocol, with the group and calls that they share. */
interface Variants<Self> extends ModelChecker.Options<Self> {
  readonly buggy: Protocol<Self, never>
  readonly correct: Protocol<Self, never>
  /** The length of the shortest counterexample for the buggy version. */
  readonly steps: number
  readonly property: Property<Self>
  readonly atQuiescence?: Property<Self>
}

/** Asserts that the model checker refutes the buggy version and verifies the correct version. */
export const modelCheckBoth = <Self>(variants: Variants<Self>) =>
  Effect.gen(function* () {
    const { buggy, correct, steps, property, atQuiescence } = variants
    const found = yield* Effect.flip(ModelChecker.check(buggy, variants, property, atQuiescence))
    expect(found.trace, found.message).toHaveLength(steps)
    const result = yield* ModelChecker.check(correct, variants, property, atQuiescence)
    expect(result.isComplete).toBe(true)
    // A protocol that never replies is trivially safe, so check that a reply is reachable.
    const [asked] = Object.keys(variants.calls ?? {}) as [any]
    const isSilent: Property<Self> = (group) =>
      group.replies(asked).length === 0 ? { holds: true } : { holds: false, reason: "an answer" }
    yield* Effect.flip(ModelChecker.check(correct, variants, isSilent))
  })
