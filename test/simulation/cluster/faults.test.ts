// biome-ignore-all lint/nursery/noJsRestrictedProperties: these sleeps use virtual time
import { randomUUID } from "node:crypto"
import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"
import { replicated } from "quorate-replicated"
import { assert, describe, it } from "vitest"
import { runReplicated } from "../../../../test/sim/replicatedSeeds.ts"
import { eventually } from "../../../../test/support/eventually.ts"
import { withSimulatedGlobals } from "../../src/simulation/globals.ts"
import { currentProcess, Scheduler, SimProcess } from "../../src/simulation/scheduler.ts"
import { simulateService } from "../../src/simulation/simulateService.ts"

const UPGRADE_RUNS_MAX = 40

describe("the simulation of a replicated service", () => {
  it("finds no violation, and reproduces a run from its seed", async () => {
    const seeds = [6, 6, 2, 4]
    // The runs are concurrent, because simulations that share a thread must not affect each other.
    const runs = await Promise.all(seeds.map((seed) => runReplicated({ faults: "all" }, seed)))
    for (const { failure, schedule, history } of runs) {
      assert.isUndefined(failure, schedule.map(({ text }) => text).join("\n"))
      assert.isNotEmpty(schedule)
      assert.isAbove(history.filter(({ outcome }) => outcome.kind === "ok").length, 10)
    }
    assert.strictEqual(new Set(runs.map(({ hash }) => hash)).size, new Set(seeds).size)
  })

  it("finds no violation in upgrades", async () => {
    const missing = new Set([
      "rollback of a replica",
      "fault during a migration",
      "finalization, precondition failed",
      "finalization, succeeded"
    ])
    // Any change to the replicas changes the runs, so search for the situations.
    for (let seed = 3; missing.size > 0 && seed <= 3 * UPGRADE_RUNS_MAX; seed += 3) {
      const { failure, reached } = await runReplicated({ faults: "all" }, seed)
      assert.isUndefined(failure, `seed ${seed}`)
      for (const situation of reached) missing.delete(situation)
    }
    assert.deepEqual([...missing], [])
  })

  it("releases the memory of a run, although its processes never shut down", async () => {
    setFlagsFromString("--expose-gc")
    const collectGarbage: () => void = runInNewContext("gc")
    let latest: WeakRef<Scheduler> | undefined
    const tick = (): void => void (latest = new WeakRef(currentProcess()!.scheduler))
    const { definition } = replicated({ name: "ticks", state: () => ({}), commands: { tick } })
    const run = async (seed: number): Promise<WeakRef<Scheduler>> => {
      const inputs = { tick: () => undefined }
      const { failure } = await simulateService({ seed, definition, inputs, faults: "none" })
      assert.isUndefined(failure)
      return latest!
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
