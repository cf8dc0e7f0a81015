/** A mutation test for the check that makes AVID verifiable: reencoding the decoded value. */
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Simulation } from "quorate/testing"
import { AvidNode } from "../../../examples/avid/avid.ts"
import { InconsistentDealer } from "../../../examples/avid/faulty.ts"
import { mutateHandlers } from "../../support/protocols/mutateHandlers.ts"

const WithoutReencoding = {
  ...AvidNode,
  spec: mutateHandlers(AvidNode.spec, ["echo"], ({ votes, forward }) =>
    forward.ready({ root: votes.value })
  )
}

const options = {
  nodes: 4,
  byzantine: { nodes: [1], faultyProtocol: InconsistentDealer },
  allowBlocking: true,
  faults: "none",
  runs: 2,
  calls: { disperse: [{ data: new TextEncoder().encode("a value") }] }
} as const

it.effect("AVID without reencoding delivers different values from an inconsistent dealer", () =>
  Effect.gen(function* () {
    const found = yield* Effect.flip(
      Simulation.check(WithoutReencoding, options, (run) =>
        run.agreement("disperse", ({ data }) => data)
      )
    )
    expect(found.reason).toMatch(/agreement: /)
  })
)

it.effect("AVID completes no call if the dealer is inconsistent", () =>
  Effect.gen(function* () {
    const found = yield* Effect.flip(Simulation.check(AvidNode, options))
    expect(found.reason).toBe("vacuous check: in 2 runs, no call completed.")
  })
)
