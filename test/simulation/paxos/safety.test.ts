/** Checks Paxos with the tools that find its injected bugs, which are in test/bugs/protocols. */
import { expect, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { put } from "../../../apps/paxos/kv/commands.ts"
import { encodeCommand } from "../../../apps/paxos/kv/replicatedStore.ts"
import { ModelChecker } from "../../../src/testing/index.ts"
import { encodeCalls } from "../../../src/testing/internal.ts"
import { PROTOCOLS } from "../../sim/protocols.ts"
import { EagerStore } from "../../support/protocols/eagerStore.ts"
import { scaleSeeds } from "../../support/seeds.ts"
import { findViolation } from "../../support/stepped/paxosFailover.ts"
import { applyBeforeDurable, findFirstFailure } from "../mutations.ts"

const { spec, model, nodes, guarantees, calls } = PROTOCOLS["paxos"]!

it("simulation detects a node that applies a decision before its own vote is durable", () => {
  const choices = encodeCalls(spec, calls)
  const faults = { byzantine: 0, crash: true, faults: "all" } as const
  const options = {
    spec,
    model,
    nodes,
    guarantees,
    choices,
    ...faults,
    decorate: applyBeforeDurable
  }
  expect(findFirstFailure(options, 20)?.failure).toMatch(/quorum: node \d finished slots/)
})

it.effect("model checking shows that all nodes learn a put without votes between followers", () =>
  Effect.gen(function* () {
    const group = { nodes: 3, calls: { submit: [encodeCommand(put("k", "a"))] }, timers: [1, 0, 0] }
    const { isComplete } = yield* ModelChecker.check(EagerStore, group, (state) =>
      state.totality("submit")
    )
    expect(isComplete).toBe(true)
  })
)

it("failover scenarios pass without an injected bug", () => {
  for (let seed = 1; seed <= scaleSeeds(5); seed++) expect(findViolation(seed)).toBeUndefined()
})
