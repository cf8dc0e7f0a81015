/**
 * Checks that runs reach what Quorate promises: every state that a guarantee names, and every
 * meeting of a feature with a disruptive event. See "Coverage" in docs/project/testing.md.
 */
import { HetPaxos, hetpaxos } from "quorate/hetpaxos"
import { Paxos, paxos } from "quorate/paxos"
import { Pbft, pbft } from "quorate/pbft"
import { beforeAll, describe, expect, it } from "vitest"
import { Alea } from "../../../examples/alea/gen/alea/v1/alea_quorate.ts"
import type { Clock } from "../../../src/base/ports.ts"
import { validateRecoverable } from "../../../src/group/requirements.ts"
import { checkRun, type ReplicaDecorator } from "../../../src/testing/internal.ts"
import { importWithEdits } from "../../bugs/inject.ts"
import { readSource } from "../../repository/sources.ts"
import { simulateCluster } from "../../sim/cluster/simulate.ts"
import { RUNS } from "../../sim/protocols.ts"
import { buildOptions } from "../../sim/seeds.ts"
import { CELLS, listCells, type Observed, observeRun } from "./featureTable.ts"
import { LiveService, type ServiceOptions } from "./liveService.ts"
import { listMarks } from "./marks.ts"

/** The number of runs of each configuration, from seed 1. */
const SEEDS = {
  "bookings-crash-combined": 4,
  "bookings-byzantine-combined": 8,
  "paxos-combined": 8,
  "pbft-combined": 3,
  "hetpaxos-combined": 3,
  "alea-combined": 1,
  "honey-badger-combined": 1,
  "mysticeti-combined": 2,
  "simplex-combined": 1,
  pbft: 6
}

const simulate = (name: string, seed: number): Promise<Observed> => {
  const entry = RUNS[name]!
  const options = buildOptions(entry, { faults: "all", network: "envelopes" }, seed)
  let clock: Clock | undefined
  const ports: ReplicaDecorator["ports"] = (original) => {
    clock ??= original.clock
    return original
  }
  return observeRun(
    () => clock?.nowMs() ?? 0,
    () => {
      const { reason } = checkRun({ ...options, decorate: { ports } }, entry.property)
      expect(reason, `${name}, seed ${seed}`).toBeUndefined()
    }
  )
}

const runs: Array<Observed & { readonly name: string }> = []
beforeAll(async () => {
  for (const [name, count] of Object.entries(SEEDS))
    for (let seed = 1; seed <= count; seed++) runs.push({ ...(await simulate(name, seed)), name })
})

const findMissing = (cells: ReadonlyArray<string>, observed: ReadonlyArray<Observed>) =>
  cells.filter((cell) => !observed.some((run) => run.cells.has(cell)))

describe("the guarantees", () => {
  const marks = listMarks(/^P\d+: /)

  it("each have a coverage mark", () => {
    const page = readSource("docs/concepts/guarantees.md").text
    const listed = Array.from(page.matchAll(/^\| (P\d+) \|/gm), ([, id]) => id)
    expect(new Set(marks.map((mark) => mark.split(":")[0]))).toEqual(new Set(listed))
  })

  it("have no mark that the default runs miss", () => {
    expect(marks.filter((mark) => !runs.some((run) => run.marks.has(mark)))).toEqual([])
  })
})

const BYZANTINE = { faults: "byzantine" } as const
const threeOf = (of: ReadonlyArray<number>) => ({ needed: 3, of })
const describeLearners = (ids: ReadonlyArray<number>) => ({
  ...BYZANTINE,
  learners: { bank: { quorum: threeOf(ids.slice(0, 4)) }, shop: { quorum: threeOf(ids.slice(1)) } },
  agree: [{ learners: ["bank", "shop"], while: threeOf(ids.slice(1, 4)) }]
})

/** With fixed coins for its first rounds, Alea-BFT seldom needs a threshold signature. */
const ALEA = "examples/alea/alea.ts"
const { alea } = await importWithEdits(new URL(`../../../${ALEA}`, import.meta.url), {
  [ALEA]: [["fixedCoins: [true, false]", "fixedCoins: []"]]
})

const SERVICES: { readonly [name: string]: ServiceOptions } = {
  "Multi-Paxos": { replicate: paxos, consensus: Paxos, size: 3, describe: () => ({}) },
  PBFT: { replicate: pbft, consensus: Pbft, size: 4, describe: () => BYZANTINE },
  "Heterogeneous Paxos": {
    replicate: hetpaxos,
    consensus: HetPaxos,
    size: 5,
    describe: describeLearners
  },
  "Alea-BFT": {
    replicate: alea,
    consensus: Alea,
    size: 4,
    describe: () => ({ ...BYZANTINE, allowAnonymous: false }),
    hasThresholdKeys: true
  }
}

const runLive = (options: ServiceOptions): Promise<Observed> =>
  // The load and the effect of each event last, so the service uses all features at all times.
  observeRun(
    () => 0,
    async () => {
      const service = await LiveService.start(options)
      await service.mixVersions()
      await service.restartAfterCompaction()
      await service.changeMembers()
      await service.recover()
      await service.changeMembers()
      await service.mixVersions()
      await service.restartAfterCompaction()
      await service.verify()
    }
  )

describe("the table of features and events", () => {
  const NEEDS_SOCKETS = /recovery|streams|several protocols|standard clients/
  const live: Array<Observed> = []

  it("has 85 cells", () => expect(CELLS).toHaveLength(85))

  it("has a simulated run in every cell that the simulator supports", () => {
    const simulated = CELLS.filter((cell) => !NEEDS_SOCKETS.test(cell))
    expect(findMissing(simulated, runs)).toEqual([])
  })

  it("has a simulated recovery of a cluster", async () => {
    const cells = ["recovery × lanes", "recovery × state machines"]
    const observed: Array<Observed> = []
    for (let seed = 1; seed <= 100 && findMissing(cells, observed).length > 0; seed++) {
      const run = async () => {
        const { scheduler } = await simulateCluster({ seed, faults: "all" })
        expect(scheduler.failure, `seed ${seed}`).toBeUndefined()
      }
      observed.push(await observeRun(() => Date.now(), run))
    }
    expect(findMissing(cells, observed)).toEqual([])
  })

  it.each(Object.entries(SERVICES))("%s survives every event on real sockets", async (_, it) => {
    live.push(await runLive(it))
  })

  it("has no empty cell, except where a protocol without a state machine refuses recovery", () => {
    const refused = runs.flatMap((run) =>
      validateRecoverable([RUNS[run.name]!.spec]) === undefined ? [] : listCells("recovery", run)
    )
    const missing = findMissing(CELLS, [...runs, ...live])
    expect(missing).toEqual(["recovery × Effects", "recovery × call phases"])
    expect(refused).toEqual(expect.arrayContaining(missing))
  })
})
