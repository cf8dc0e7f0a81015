import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Simulation } from "quorate/testing"
import { AvidNode } from "../../../apps/blocks/avid.ts"
import { InconsistentDealer } from "../../../apps/blocks/faultyDealers.ts"
import { mutateHandlers } from "../../support/protocols/mutateHandlers.ts"

const options = {
  nodes: 4,
  byzantine: { nodes: [1], faultyProtocol: InconsistentDealer },
  allowBlocking: true,
  faults: "none",
  runs: 2,
  calls: { disperse: [{ data: new TextEncoder().encode("a value") }] }
} as const

it.effect("AVID completes no call if the dealer is inconsistent", () =>
  Effect.gen(function* () {
    const found = yield* Effect.flip(Simulation.check(AvidNode, options))
    expect(found.reason).toBe("vacuous check: in 2 runs, no call completed.")
  })
)

it.effect("run.totality finds a node that never delivers, although calls may block", () =>
  Effect.gen(function* () {
    const spec = mutateHandlers(AvidNode.spec, ["ready"], (context, run) =>
      context.self === 4 ? context.wait : run(context)
    )
    const found = yield* Effect.flip(
      Simulation.check({ ...AvidNode, spec }, { ...options, byzantine: 0, runs: 1 }, (run) =>
        run.totality("disperse")
      )
    )
    expect(found.reason).toMatch(/totality: .* but node 4 never did/)
  })
)
