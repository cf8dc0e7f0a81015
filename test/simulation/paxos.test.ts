/** Paxos in the simulator, and bugs that the simulator must find. */
import { describe, expect, it } from "vitest"
import { compareAndSet, del, get, put } from "../../apps/paxos/kv/commands.ts"
import { ReplicatedStore, requestOf } from "../../apps/paxos/kv/replicatedStore.ts"
import {
  choicesOf,
  type Decorate,
  type SimulateOptions,
  simulate
} from "../../src/testing/index.ts"
import { seedsOf } from "../support/seeds.ts"
import {
  firstFailure,
  forgetting,
  ignoresRetransmits,
  quorumOneShort,
  replyBeforeDurable
} from "./mutations.ts"

const [key, value] = ["k", "v"]
const submit = [put(key, value), get(key), compareAndSet(key, value, "w"), del(key)].map(requestOf)
const OPTIONS: Omit<SimulateOptions, "seed"> = {
  spec: ReplicatedStore.spec,
  nodes: 3,
  byzantine: 0,
  model: "crash",

  choices: choicesOf(ReplicatedStore.spec, { submit }),
  faults: "all",
  crash: true,
  promises: { totality: true, quorums: true }
}

describe("paxos", () => {
  it("keeps every promise with crashes, breaks and dying clients", () => {
    const totals = { decided: 0, crashes: 0 }
    for (let seed = 1; seed <= seedsOf(6); seed++) {
      const run = simulate({ ...OPTIONS, seed })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
      totals.decided += run.checkers.answered
      totals.crashes += run.crashes
    }
    expect(totals.decided).toBeGreaterThan(seedsOf(44))
    expect(totals.crashes).toBeGreaterThan(seedsOf(12))
  })

  it.each([366, 397])("keeps them with seed %i, which has failed before", (seed) => {
    expect(simulate({ ...OPTIONS, seed }).failure).toBeUndefined()
  })

  it("works with 5 nodes", () => {
    expect(firstFailure({ ...OPTIONS, nodes: 5 }, seedsOf(4))?.failure).toBeUndefined()
  })

  const bugs: ReadonlyArray<readonly [string, Decorate, RegExp]> = [
    ["a quorum one short", quorumOneShort, /quorum: node \d finished slots/],
    ["a reply before it is durable", replyBeforeDurable, /P11/],
    [
      "a restart that forgets sent messages",
      forgetting("phase"),
      /numbers its message|older copy|P4|P5/
    ],
    ["a restart that forgets decisions", forgetting("decided"), /at most once/],
    ["messages that are not sent again after a break", ignoresRetransmits, /P5|no answer/]
  ]
  it.each(bugs)("has a bug that is found within 500 seeds: %s", (_, decorate, what) => {
    expect(firstFailure({ ...OPTIONS, decorate }, 500)?.failure).toMatch(what)
  })
})
