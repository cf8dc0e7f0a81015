// biome-ignore-all lint/nursery/noJsRestrictedProperties: these sleeps use virtual time
import { randomUUID } from "node:crypto"
import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { assert, describe, it } from "vitest"
import { withSimulatedGlobals } from "../../sim/cluster/globals.ts"
import { Scheduler, SimProcess } from "../../sim/cluster/scheduler.ts"
import { runClusterSeeds } from "../../sim/cluster/seeds.ts"
import { simulateCluster } from "../../sim/cluster/simulate.ts"
import { eventually } from "../../support/eventually.ts"
import { scaleSeeds } from "../../support/seeds.ts"

describe("the simulation of a cluster", () => {
  it("finds no violation with all faults", async () => {
    const count = scaleSeeds(15)
    const options = { faults: "all", drop: new Set<number>(), shrink: false, trace: false } as const
    const { failures, answered } = await runClusterSeeds({ ...options, first: 1, count })
    assert.deepEqual(failures, [])
    assert.isAbove(answered, 10 * count)
  })

  it("reproduces a run from its seed", async () => {
    // The runs are concurrent, because simulations that share a thread must not affect each other.
    const runs = await Promise.all(
      [6, 6, 1].map((seed) => simulateCluster({ seed, faults: "all" }))
    )
    for (const { schedule } of runs) assert.isNotEmpty(schedule)
    const [first, again, other] = runs.map(({ scheduler }) => scheduler.hash.digest())
    assert.strictEqual(again, first)
    assert.notStrictEqual(other, first)
  })

  it("releases the memory of a run, although its processes never shut down", async () => {
    setFlagsFromString("--expose-gc")
    const collectGarbage: () => void = runInNewContext("gc")
    const run = async (seed: number): Promise<WeakRef<Scheduler>> => {
      const { scheduler } = await simulateCluster({ seed, faults: "none" })
      assert.isUndefined(scheduler.failure)
      return new WeakRef(scheduler)
    }
    // Check the middle run. Even without a leak, global objects that were created during the first
    // run keep that run in memory, and caches keep the most recent run.
    const [, middle] = [await run(1), await run(2), await run(3)]
    await eventually(() => {
      collectGarbage()
      return middle.deref() === undefined
    })
  })
})

describe("the scheduler", () => {
  const simulate = async (main: (scheduler: Scheduler) => Promise<void>) => {
    const scheduler = new Scheduler(1)
    await withSimulatedGlobals(() => scheduler.run(() => main(scheduler)))
    return scheduler
  }

  it("simulates time and randomness only inside a process, and restores the globals", async () => {
    const globals = () => [Date.now, performance.now, process.emit, randomUUID]
    const before = globals()
    const seen: Array<unknown> = []
    const main = async (scheduler: Scheduler): Promise<void> => {
      await scheduler.sleep(5_000)
      seen.push([Date.now(), randomUUID()])
    }
    const simulations = Promise.all([simulate(main), simulate(main)])
    assert.strictEqual(new Date(Date.now()).getFullYear(), new Date().getFullYear())
    await simulations
    assert.deepEqual(seen[0], seen[1])
    assert.include(seen[0] as Array<unknown>, Date.UTC(2030, 0, 1, 0, 0, 5))
    assert.deepEqual(globals(), before)
  })

  it.each([
    ["an unhandled rejection", () => void Promise.reject(new Error("planted"))],
    ["an exception in a tick", () => process.nextTick(() => assert.fail("planted"))]
  ])("fails the run on %s, unless the process is dead", async (_, plant) => {
    const { failure } = await simulate(async (scheduler) => {
      for (const name of ["dead", "living"]) {
        const process = new SimProcess(scheduler, name, 0)
        process.run(plant)
        process.isAlive = name === "living"
        await scheduler.sleep(1)
      }
    })
    assert.match(failure ?? "", /^unhandled error in living: .*planted/)
  })
})
