import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { Bracha } from "./bracha.ts"

const calls = { broadcast: [{ text: "a" }, { text: "b" }] }

it.effect("Bracha's broadcast satisfies agreement and totality in every interleaving", () =>
  Effect.gen(function* () {
    const result = yield* ModelChecker.check(
      Bracha,
      { nodes: 4, byzantine: [4], calls, byzantineClient: true, cpuSecondsMax: 60 },
      (group) => group.agreement("broadcast", ({ text }) => text),
      (group) => group.totality("broadcast")
    )
    expect(result.isComplete).toBe(true)
  })
)
