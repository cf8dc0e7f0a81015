/** Checks that every group file in the repository is simulated, and that no field is ignored. */
import { describe, expect, it } from "@effect/vitest"
import { Context, Effect } from "effect"
import type { GroupConfig } from "quorate"
import { Simulation } from "quorate/testing"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { RegisterNode } from "../../examples/register/node.ts"
import { simulate, toSimulateOptions } from "../../src/testing/internal.ts"
import { PATHS, readSource } from "../repository/sources.ts"
import { GROUP_FILES } from "../sim/groupFiles.ts"
import { runSeeds } from "../sim/seeds.ts"
import { scaleSeeds } from "../support/seeds.ts"

describe("the shipped group files", () => {
  it("all have an entry in test/sim/groupFiles.ts", () => {
    const isGroupFile = (path: string): boolean =>
      ["group", "nodes"].every((key) => readSource(path).text.includes(`"${key}":`))
    const files = PATHS.filter(
      (path) => /^(?!test\/|gen\/|.*\/testdata\/).*\.json$/.test(path) && isGroupFile(path)
    )
    const entries = Object.keys(GROUP_FILES).filter((name) => !GROUP_FILES[name]!.generated)
    // This input of `quorate keygen` admits only mounted routes, which the simulator lacks.
    const notSimulated = ["examples/approval/template.json"]
    expect([...entries, ...notSimulated].toSorted()).toEqual(files)
  })

  it.each(Object.keys(GROUP_FILES))("%s passes simulated runs with all faults", async (group) => {
    const { failures, answered } = await runSeeds({
      group,
      protocol: undefined,
      nodes: undefined,
      first: 2,
      count: scaleSeeds(2),
      faults: "all",
      network: "envelopes",
      drop: new Set(),
      shrink: false,
      trace: false,
      record: false
    })
    expect(failures).toEqual([])
    expect(answered).toBeGreaterThan(0)
  })
})

describe("the `group` option of Simulation", () => {
  const ids = [7, 20, 900, 1000, 65_535]
  const group: GroupConfig = {
    group: "deployed",
    faults: "byzantine",
    durable: false,
    stateBytesMax: 2_000_000,
    quorums: { pair: { needed: 2, of: [7, 20] } },
    nodes: ids.map((id) => ({ id, address: `node-${id}.example.com:7001` }))
  }
  const calls = { broadcast: [{ text: "a" }] }
  const optionsOf = (options: Simulation.Options<any>) =>
    toSimulateOptions(Bracha, { ...options, calls }, Context.empty())

  it("runs the members, quorums and limits of a file that has remote addresses and no keys", () => {
    const options = optionsOf({ group, faults: "none" })
    expect(options).toMatchObject({ model: "byzantine", byzantine: 1, durable: false })
    expect(options.links).toEqual({ security: "encrypted" })
    const run = simulate({ ...options, seed: 2 })
    expect(run.failure).toBeUndefined()
    expect(run.correct).toEqual(ids)
    expect(run.epochs[0]!.plan.system.rules).toEqual(group.quorums)
    expect(run.limits).toMatchObject({ stateBytesMax: 2_000_000 })
  })

  it.effect("reads a file by its path", () =>
    Effect.gen(function* () {
      const group = "apps/reliable-broadcast/group.json"
      const { completed } = yield* Simulation.check(Bracha, { group, calls, runs: 2 })
      expect(completed).toBeGreaterThan(0)
    })
  )

  it("rejects a file that a node would reject, with the same error", () => {
    expect(() => optionsOf({ group: { ...group, f: 2 } })).toThrow(/too few nodes \(5\)/)
  })

  it("rejects options that contradict the file", () => {
    expect(() => optionsOf({ group, durable: true })).toThrow(/file determines `durable`/)
    const crash = { ...group, faults: "crash" } as const
    expect(() => optionsOf({ group: crash, byzantine: 1 })).toThrow(/`byzantine` needs/)
    expect(() => simulate({ ...optionsOf({ group, epochs: 2 }), seed: 1 })).toThrow(
      /^invalid epochs 2: /
    )
  })

  it("rejects membership changes that a node would reject, with the same error", () => {
    const options = { nodes: 3, epochs: 2, calls: { update: [{}] } }
    const register = toSimulateOptions(RegisterNode, options, Context.empty())
    expect(() => simulate({ ...register, seed: 1 })).toThrow(/does not support membership changes/)
  })
})
