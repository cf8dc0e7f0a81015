/** Checks the correctness of the Paxos variant that the benchmarks measure. */
import { Effect } from "effect"
import { Simulation } from "quorate/testing"
import { expect, it } from "vitest"
import { compareAndSet, get, put } from "../../../apps/paxos/kv/commands.ts"
import { encodeCommand } from "../../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../../apps/paxos/protocol.ts"
import { LeaderBasedStore } from "../../../bench/workloads/variants.ts"
import world from "../../../bench/world.json" with { type: "json" }
import { encodeCalls } from "../../../src/testing/internal.ts"
import { scaleSeeds } from "../../support/seeds.ts"
import { findFirstFailure } from "../mutations.ts"

const submit = [put("k", "v"), get("k"), compareAndSet("k", "v", "w")].map((it) =>
  encodeCommand(it)
)

it("Paxos with leader-based voting is correct under all faults", () => {
  const { spec } = LeaderBasedStore
  const group = { nodes: 3, byzantine: 0, model: "crash", crash: true, faults: "all" } as const
  // Only the leader sees a quorum, and its decisions carry no votes.
  const guarantees = { totality: true, quorums: false }
  const choices = encodeCalls(spec, { submit })
  const run = findFirstFailure({ ...group, spec, choices, guarantees }, scaleSeeds(4))
  expect(run?.failure).toBeUndefined()
})

it("Paxos with leader-based voting keeps its leader", () => {
  const call = Paxos.use((paxos) => paxos.submit(submit[0]!))
  const options = { nodes: 5, inflight: 1, costUs: { message: 2 }, sites: world }
  const { maxUs } = Effect.runSync(Simulation.measure(LeaderBasedStore, call, options))
  // The leader in Ireland needs one round trip to Virginia.
  expect(maxUs).toBeLessThan(70_000)
})
