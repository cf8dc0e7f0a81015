import { expect } from "@effect/vitest"
import { Effect } from "effect"
import type { Protocol, Service } from "quorate"
import { ModelChecker, type Verdict } from "quorate/testing"

type Property<Self> = (group: ModelChecker.GroupState<Service.MethodsOf<Self>>) => Verdict

/** Two forms of a protocol, in the same group and with the same calls. */
interface Forms<Self> extends ModelChecker.Options<Self> {
  readonly wrong: Protocol<Self, never>
  readonly right: Protocol<Self, never>
  /** The shortest way on which the wrong form fails has so many events. */
  readonly steps: number
  readonly property: Property<Self>
  readonly atQuiescence?: Property<Self>
}

/** Expects that some order breaks the wrong form, and that none breaks the right one. */
export const modelCheckBoth = <Self>(forms: Forms<Self>) =>
  Effect.gen(function* () {
    const { wrong, right, steps, property, atQuiescence } = forms
    const found = yield* Effect.flip(ModelChecker.check(wrong, forms, property, atQuiescence))
    expect(found.trace, found.message).toHaveLength(steps)
    const result = yield* ModelChecker.check(right, forms, property, atQuiescence)
    expect(result.isComplete).toBe(true)
    // A protocol that never answers breaks nothing.
    const [asked] = Object.keys(forms.calls ?? {}) as [any]
    const isSilent: Property<Self> = (group) =>
      group.replies(asked).length === 0 ? { holds: true } : { holds: false, reason: "an answer" }
    yield* Effect.flip(ModelChecker.check(right, forms, isSilent))
  })
