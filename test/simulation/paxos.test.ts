/** Simulates Multi-Paxos, and injects engine bugs that the simulator must detect. */
import { describe, expect, it } from "vitest"
import { compareAndSet, del, get, put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand, ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { recordMarks } from "../../src/base/coverageMark.ts"
import {
  encodeCalls,
  type ReplicaDecorator,
  type SimulateOptions,
  simulate
} from "../../src/testing/internal.ts"
import { scaleSeeds } from "../support/seeds.ts"
import {
  findFirstFailure,
  ignoresRetransmits,
  quorumOneShort,
  replyBeforeDurable,
  skipOnReplay
} from "./mutations.ts"

const [key, value] = ["k", "v"]
const submit = [put(key, value), get(key), compareAndSet(key, value, "w"), del(key)].map((it) =>
  encodeCommand(it)
)
const OPTIONS: Omit<SimulateOptions, "seed"> = {
  spec: ReplicatedStore.spec,
  nodes: 3,
  byzantine: 0,
  model: "crash",

  choices: encodeCalls(ReplicatedStore.spec, { submit }),
  faults: "all",
  crash: true,
  guarantees: { totality: true, quorums: true }
}

describe("simulated Paxos", () => {
  it("preserves every guarantee under node crashes, link failures and client crashes", () => {
    const totals = { decided: 0, crashes: 0 }
    for (let seed = 1; seed <= scaleSeeds(6); seed++) {
      const run = simulate({ ...OPTIONS, seed })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
      totals.decided += run.checkers.completedCalls
      totals.crashes += run.crashes
    }
    expect(totals.decided).toBeGreaterThan(scaleSeeds(44))
    expect(totals.crashes).toBeGreaterThan(scaleSeeds(12))
  })

  it("routes calls to the leader by default, and falls back to all nodes under faults", () => {
    const marks = recordMarks(() => expect(findFirstFailure(OPTIONS, 4)?.failure).toBeUndefined())
    expect(marks.get("call routed to the leader")).toBeGreaterThan(0)
    expect(marks.get("routed call hedged to all nodes")).toBeGreaterThan(0)
  })

  it("preserves every guarantee with 5 nodes", () => {
    expect(findFirstFailure({ ...OPTIONS, nodes: 5 }, scaleSeeds(4))?.failure).toBeUndefined()
  })

  const bugs: ReadonlyArray<readonly [string, ReplicaDecorator, RegExp]> = [
    ["a quorum that is one node too small", quorumOneShort, /quorum: node \d finished slots/],
    ["a reply that is sent before it is durable", replyBeforeDurable, /P11/],
    [
      "a restart that forgets sent messages",
      skipOnReplay("phase"),
      /logged sequence number|empty or stale|P4|P5/
    ],
    ["a restart that forgets decisions", skipOnReplay("decided"), /at most once/],
    ["no retransmission after a link failure", ignoresRetransmits, /P5|never completed/]
  ]
  it.each(bugs)("fails within 500 seeds with an injected bug: %s", (_, decorate, what) => {
    expect(findFirstFailure({ ...OPTIONS, decorate }, 500)?.failure).toMatch(what)
  })
})
