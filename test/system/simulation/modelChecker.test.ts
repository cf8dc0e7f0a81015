/** Bugs that only a long search in every order finds. */
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { Exhaustive } from "quorate/testing"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { store } from "../../../apps/pbft/store.ts"
import { oneText } from "../../../examples/mistakes/singleValue.ts"
import { DecreeNode } from "../../../examples/single-decree/decree.ts"
import { LEASE_GROUP, LeasedLeader, leadsAlone } from "../../../tools/sim/leasedLeader.ts"
import { PRIMARY_LIES, TWO_PROPOSE } from "../../../tools/sim/smallGroups.ts"
import { forgetful } from "../../support/amnesia.ts"
import { changed } from "../../support/mutateHandlers.ts"
import { acting } from "../../support/withQuorum.ts"

/** Time stands still. */
const STILL = { stepMs: 0, steps: 0 }

it.effect("Paxos decides twice if a node forgets its promise when it starts again", () =>
  Effect.gen(function* () {
    const spec = forgetful(DecreeNode.spec, (state) => {
      state.promised = state.accepted?.ballot ?? 0
    })
    const wrong = { ...DecreeNode, spec }
    const options = { ...TWO_PROPOSE, crashes: 1, seconds: 300 }
    const found = yield* Effect.flip(Exhaustive.check(wrong, options, oneText))
    expect(found.schedule).toHaveLength(12)
  })
)

it.effect("nodes of PBFT decide different batches if two of four are enough", () =>
  Effect.gen(function* () {
    const wrong = changed(pbft(store), ["prepare", "commit"], ({ system }) => ({
      system: { ...system, quorum: system.oneCorrect }
    }))
    const options = { ...PRIMARY_LIES, seconds: 300 }
    const planted = { ...wrong, spec: acting(wrong.spec, ["prepare", "commit"], "oneCorrect") }
    const found = yield* Effect.flip(Exhaustive.check(planted, options, () => ({ holds: true })))
    expect(found.why).toBe("nodes 2 and 3 decided different commands at slots/1")
    expect(found.schedule).toHaveLength(6)
  })
)

it.effect.each([
  {
    why: "the others promise while they hold to its lease",
    method: "prepare",
    change: ({ state }: any) => ({ state: { ...state, followed: 0 } }),
    bounds: { clock: STILL },
    steps: 10
  },
  {
    why: "it uses its lease for as long as they hold to it",
    method: "read",
    change: ({ clock }: any) => ({ clock: { uptimeMs: clock.uptimeMs - 150 } }),
    bounds: { timers: 0 },
    steps: 19
  }
])("a leader answers alone beside another one if $why", ({ method, change, bounds, steps }) =>
  Effect.gen(function* () {
    const wrong = changed(LeasedLeader, [method], change)
    const options = { ...LEASE_GROUP, ...bounds, seconds: 300 }
    const found = yield* Effect.flip(Exhaustive.check(wrong, options, leadsAlone))
    expect(found.schedule).toHaveLength(steps)
  })
)
