/** Simulates partitions that outlast sent logs of only a few dozen messages. */
import { describe, expect, it } from "vitest"
import { put } from "../../apps/paxos/kv/commands.ts"
import { encodeCommand } from "../../apps/paxos/kv/replicatedStore.ts"
import type { Engine } from "../../src/server/engine/engine.ts"
import {
  encodeCalls,
  type ScriptContext,
  TRIGGERED_STRATEGIES
} from "../../src/testing/internal.ts"
import { findSeed, scaleSeeds } from "../support/seeds.ts"
import {
  BRACHA,
  type Group,
  isolate,
  PAXOS,
  runWatched,
  TINY_LIMITS,
  truncateEarly,
  truncateSilently
} from "./instrumentedRun.ts"

const WILD = { faults: "all", crash: true, callsPerClient: 80, limits: TINY_LIMITS } as const

/** @param away The member that is partitioned from all others for most of the run. */
const runPartitioned = (group: Group, seed: number, away: number) => {
  const { behavior: _, ...drawn } = group
  const script = (parts: ScriptContext): void => {
    parts.world.time.after(500, () => isolate(parts, away, 2_500))
  }
  // Triggered faults would defer the calls until after the partition.
  return runWatched({ ...drawn, ...WILD, without: TRIGGERED_STRATEGIES, seed }, script)
}

const SEEDS_MAX = 40

/** Runs `seeds` seeds, and then more until the event `awaited` has occurred. */
const sum = (
  group: Group,
  seeds: number,
  away: (seed: number) => number,
  awaited: "truncated" | "installed"
) => {
  const total = { truncated: 0, installed: 0, lost: 0 }
  for (let seed = 1; seed <= seeds || (seed <= SEEDS_MAX && total[awaited] === 0); seed++) {
    const { run, events } = runPartitioned(group, seed, away(seed))
    expect(run.failure, `seed ${seed}`).toBeUndefined()
    for (const { truncated, installed, lost } of events.values()) {
      total.truncated += truncated
      total.installed += installed
      total.lost += lost
    }
  }
  return total
}

const SEEDS = scaleSeeds(2)

describe("tiny sent logs with long partitions and all faults enabled", () => {
  it("preserve reliable broadcast's guarantees, except for truncated messages", () => {
    const { truncated } = sum(
      { ...BRACHA, byzantine: 1 },
      SEEDS,
      (seed) => 1 + (seed % 4),
      "truncated"
    )
    expect(truncated).toBeGreaterThan(0)
  })

  it("preserve all Paxos guarantees, because a lagging node installs a snapshot", () => {
    // With large values, the calls during the partition exceed what the other nodes retain.
    const submit = [encodeCommand(put("k", "a".repeat(2_000)))]
    const group = { ...PAXOS, choices: encodeCalls(PAXOS.spec, { submit }) }
    const { truncated, installed } = sum(group, 2 * SEEDS, (seed) => 2 + (seed % 2), "installed")
    expect(truncated).toBeGreaterThan(0)
    expect(installed).toBeGreaterThan(0)
  })
})

describe("a tiny sent log exposes a buggy node that truncates", () => {
  it.each([
    {
      how: "without notifying its peers",
      group: PAXOS,
      bug: truncateSilently,
      disturb: (parts: ScriptContext) => isolate(parts, 3, 2_500),
      violation: /P6/
    },
    {
      how: "messages too early",
      group: BRACHA,
      bug: truncateEarly,
      // Node 1 keeps finishing calls, but too few nodes receive its votes.
      disturb: ({ world }: ScriptContext) => {
        for (const to of [2, 3]) world.network.mute(1, to, 2_500)
      },
      violation: /truncated its messages/
    }
  ])("$how", ({ group, bug, disturb, violation }) => {
    const script = (parts: ScriptContext): void => parts.world.time.after(500, () => disturb(parts))
    const findFailure = (seed: number, plant?: (engine: Engine) => void) =>
      runWatched({ ...group, callsPerClient: 80, limits: TINY_LIMITS, seed }, script, plant).run
        .failure
    const seed = findSeed(`a failure that matches ${violation}`, SEEDS_MAX, (seed) =>
      violation.test(findFailure(seed, bug) ?? "")
    )
    expect(findFailure(seed)).toBeUndefined()
  })
})
