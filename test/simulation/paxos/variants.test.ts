/** The variants of the store that benchmarks compare are correct, too. */
import { expect, it } from "vitest"
import { compareAndSet, get, put } from "../../../apps/paxos/kv/commands.ts"
import { requestOf } from "../../../apps/paxos/kv/replicatedStore.ts"
import { WAYS } from "../../../bench/workloads/variants.ts"
import { choicesOf } from "../../../src/testing/index.ts"
import { seedsOf } from "../../support/seeds.ts"
import { firstFailure } from "../mutations.ts"

const submit = [put("k", "v"), get("k"), compareAndSet("k", "v", "w")].map(requestOf)

it.each(["leader", "call"] as const)("%s keeps every promise, whatever fails", (way) => {
  const { spec } = WAYS[way]
  const group = { nodes: 3, byzantine: 0, model: "crash", crash: true, faults: "all" } as const
  // The leader alone hears a quorum, and what it tells the others has no votes.
  const promises = { totality: true, quorums: way !== "leader" }
  const choices = choicesOf(spec, { submit })
  const run = firstFailure({ ...group, spec, choices, promises }, seedsOf(4))
  expect(run?.failure).toBeUndefined()
})
