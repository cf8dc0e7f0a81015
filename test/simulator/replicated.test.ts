import { randomUUID } from "node:crypto"
import { assert, describe, it } from "vitest"
import { withSimulatedGlobals } from "../../apps/replicated/simulation/globals.ts"
import { Scheduler, SimProcess } from "../../apps/replicated/simulation/scheduler.ts"
import { REPLICATED_MODES, runReplicated } from "../../tools/replicatedSeeds.ts"

describe.each(Object.keys(REPLICATED_MODES))("the simulation of %s", (protocol) => {
  const run = (seed: number) => runReplicated({ protocol, faults: "all" }, seed)

  it("upholds every guarantee under faults, and reproduces a run from its seed", async () => {
    const runs = [await run(1), await run(2), await run(6)]
    for (const { failure, schedule, history } of runs) {
      assert.isUndefined(failure, schedule.join("\n"))
      assert.isNotEmpty(schedule)
      assert.isAbove(history.filter(({ outcome }) => outcome.kind === "answered").length, 10)
    }
    // Simulations that share a thread must not affect each other.
    const again = await Promise.all([run(2), run(6)])
    assert.deepEqual(
      again.map(({ hash }) => hash),
      runs.slice(1).map(({ hash }) => hash)
    )
    assert.notStrictEqual(runs[0]!.hash, runs[1]!.hash)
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
