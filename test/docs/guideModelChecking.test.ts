/** The complete test that docs/guides/model-checking.md shows. */
import { assert, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"

it.effect("correct nodes agree in every interleaving", () =>
  Effect.gen(function* () {
    const calls = { broadcast: [{ text: "a" }, { text: "b" }] }
    const options = { nodes: 4, byzantine: [4], calls, byzantineClient: true }
    const result = yield* ModelChecker.check(Bracha, options, (group) =>
      group.agreement("broadcast", (d) => d.text)
    )
    assert.isTrue(result.isComplete)
  })
)
