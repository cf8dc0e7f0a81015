/** P8: Every queue and table in a node has a documented limit, regardless of what peers send. */

import { describe, expect, it } from "vitest"
import { Bracha } from "../../../apps/reliable-broadcast/bracha.ts"
import { LIMITS, type Limits } from "../../../src/base/limits.ts"
import type { Engine } from "../../../src/server/engine/engine.ts"
import type { Counts } from "../../../src/telemetry/metrics.ts"
import { encodeCalls, type ReplicaDecorator, simulate } from "../../../src/testing/internal.ts"
import { computeMemoryBounds, type MemoryBound } from "../../../src/testing/invariants/worstCase.ts"
import { readSource } from "../../repository/sources.ts"
import { scaleSeeds } from "../../support/seeds.ts"
import { wrapStep } from "../mutations.ts"

const GROUP = { members: 4, rows: 2, laneInstances: 0, applications: 0 }

/** Formats the memory bounds as a Markdown table. */
const worstCaseTable = (rows: ReadonlyArray<MemoryBound>): string =>
  [
    "| Resource | Maximum | Unit size | Total |",
    "|---|---|---|---|",
    ...rows
      .filter(({ count }) => count > 0)
      .map(
        ({ description, count, bytesEach, bytes }) =>
          `| ${description} | ${grouped(count)} | ${sized(bytesEach)} | ${sized(bytes)} |`
      )
  ].join("\n")

const grouped = (count: number): string => String(count).replace(/\B(?=(\d{3})+$)/g, ",")

const UNITS = ["bytes", "KiB", "MiB", "GiB", "TiB"] as const
const sized = (bytes: number): string => {
  if (bytes === 1) return "1 byte"
  let [size, unit] = [bytes, 0]
  for (; size >= 1024 && unit < UNITS.length - 1; unit++) size /= 1024
  return `${size < 10 ? Math.ceil(size * 10) / 10 : Math.ceil(size)} ${UNITS[unit]}`
}

describe("P8: bounded memory", () => {
  it("documents the worst case for the default limits in limits.md", () => {
    const table = worstCaseTable(computeMemoryBounds(LIMITS, GROUP))
    console.log(`the worst case of one node of four, with two phases:\n${table}`)
    expect(readSource("docs/reference/limits.md").text).toContain(table)
  })

  it("has a bound for every engine table except the sent log", () => {
    const rows = computeMemoryBounds(LIMITS, GROUP).flatMap(({ table }) => table ?? [])
    const sizes: Array<string> = []
    const engine: ReplicaDecorator["engine"] = (it) => {
      sizes.push(...Object.keys(it.status.size()))
      return it
    }
    simulate({ ...RUN, seed: 1, decorate: { engine } })
    // `sentLogBytesMax` rejects new calls, but pending calls can still grow the sent log.
    const charged = ["replies", "running", "effects", "pendingEffects", "reads"]
    const others = [...new Set(sizes)].filter((name) => ![...rows, ...charged].includes(name))
    expect(others).toEqual(["sent", "sentBytes"])
  })

  it.each([
    ["crowded", { sessionsMax: 3, sessionEvictAgeMs: 200 }],
    ["with small windows", { windowCalls: 4, earlyVotesMax: 4 }],
    ["with low call limits", { windowCalls: 4, clientsBytesMax: 250_000 }],
    ["with low byte limits", { bodyBytesMax: 64, clientsBytesMax: 60_000 }]
  ])("keeps every table within its limit under Byzantine faults and crashes: %s", (_, tight) => {
    const limits: Limits = { ...LIMITS, ...tight }
    const rows = computeMemoryBounds(limits, GROUP)
    let checks = 0
    const peaks: Record<string, number> = {}
    const engine = (it: Engine) =>
      wrapStep((step) => (input) => {
        const outputs = step(input)
        const size: Counts = it.status.size()
        for (const { table, count } of rows) {
          if (table === undefined) continue
          peaks[table] = Math.max(peaks[table] ?? 0, size[table]!)
          if (size[table]! > count) throw new Error(`${size[table]} ${table}, at most ${count}`)
        }
        checks++
        return outputs
      })(it, 1)
    for (let seed = 1; seed <= scaleSeeds(8); seed++) {
      const run = simulate({ ...RUN, seed, limits: tight, decorate: { engine } })
      expect(run.failure, `seed ${seed}`).toBeUndefined()
    }
    expect(checks).toBeGreaterThan(5_000)
    expect(peaks["sessions"]).toBeGreaterThan(2)
  })

  it("completes every call although the members' votes exceed their budgets", () => {
    const broadcast = ["a", "b"].map((letter) => ({ text: letter.repeat(300) }))
    const choices = encodeCalls(Bracha.spec, { broadcast })
    const limits = { bodyBytesMax: 1_024, peerVoteBytesMax: 2_000 }
    let dropped = 0
    for (let seed = 1; seed <= scaleSeeds(8); seed++) {
      const { failure, nodes } = simulate({ ...RUN, seed, choices, limits })
      expect(failure, `seed ${seed}`).toBeUndefined()
      for (const { running } of nodes)
        dropped += running?.engine.status.counters["over_budget"] ?? 0
    }
    expect(dropped).toBeGreaterThan(0)
  })
})

const RUN = {
  spec: Bracha.spec,
  nodes: 4,
  byzantine: 1,
  model: "byzantine",
  choices: encodeCalls(Bracha.spec, { broadcast: [{ text: "a" }, { text: "b" }, { text: "c" }] }),
  faults: "all",
  crash: true,
  clients: 6,
  guarantees: { totality: false, quorums: true }
} as const
