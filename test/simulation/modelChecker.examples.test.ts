/** Shows that the model checks of test/sim/smallGroups.ts with attacks and clocks can fail. */
import { expect, it } from "@effect/vitest"
import { Effect } from "effect"
import { ModelChecker } from "quorate/testing"
import { pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { checkLeaseExclusive, LEASE_GROUP, LeasedLeader } from "../sim/leasedLeader.ts"
import { BYZANTINE_PRIMARY } from "../sim/smallGroups.ts"
import { mutateContext } from "../support/protocols/mutateHandlers.ts"
import { withQuorum } from "../support/protocols/withQuorum.ts"

/** A clock that never advances. */
const STILL = { stepMs: 0, steps: 0 }

it.effect("the model checker finds that PBFT is unsafe with quorums of two out of four", () =>
  Effect.gen(function* () {
    const wrong = mutateContext(pbft(store), ["prepare", "commit"], ({ system }) => ({
      system: { ...system, quorum: system.oneCorrect }
    }))
    const options = { ...BYZANTINE_PRIMARY, cpuSecondsMax: 300 }
    const planted = { ...wrong, spec: withQuorum(wrong.spec, ["prepare", "commit"], "oneCorrect") }
    const found = yield* Effect.flip(ModelChecker.check(planted, options))
    expect(found.reason).toBe("agreement: nodes 2 and 3 decided different commands at slots/1")
    expect(found.trace).toHaveLength(6)
  })
)

it.effect.each([
  {
    why: "followers promise while its lease is still valid",
    method: "prepare",
    change: ({ state }: any) => ({ state: { ...state, followed: 0 } }),
    bounds: { clock: STILL },
    steps: 11
  },
  {
    why: "it uses its lease without a safety margin",
    method: "read",
    change: ({ clock }: any) => ({ clock: { uptimeMs: clock.uptimeMs - 150 } }),
    bounds: { timers: 0 },
    steps: 20
  }
])(
  "the model checker finds that a leader's lease is not exclusive if $why",
  ({ method, change, bounds, steps }) =>
    Effect.gen(function* () {
      const wrong = mutateContext(LeasedLeader, [method], change)
      const options = { ...LEASE_GROUP, ...bounds, cpuSecondsMax: 300 }
      const found = yield* Effect.flip(ModelChecker.check(wrong, options, checkLeaseExclusive))
      expect(found.trace).toHaveLength(steps)
    })
)
