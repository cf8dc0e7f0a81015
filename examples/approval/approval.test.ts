import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Simulation } from "quorate/testing"
import { Approval } from "./approval.ts"
import { ledgersAgree, makeStubs, options } from "./stubs.ts"

it.effect("all correct companies book the same payments under injected faults", () =>
  Simulation.check(Approval, { ...options, runs: 20 }, ledgersAgree)
)

it.effect("a ledger without a unique key books a payment twice after a crash", () =>
  Effect.gen(function* () {
    const stubs = makeStubs({ hasUniqueKey: false })
    const check = Simulation.check(Approval, { ...options, stubs }, ledgersAgree)
    expect((yield* Effect.flip(check)).reason).toMatch(/ledger: node \d has 2 of/)
  })
)
