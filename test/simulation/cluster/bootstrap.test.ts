import { assert, it } from "vitest"
import { replicated } from "../../src/index.ts"
import { Cluster } from "../../src/simulation/cluster.ts"
import { withSimulatedGlobals } from "../../src/simulation/globals.ts"
import { Scheduler } from "../../src/simulation/scheduler.ts"

const service = replicated({ name: "empty", state: () => ({}), commands: {} })

it.each([1, 2])("replicas complete a bootstrap that only replica %i persisted", async (founder) => {
  const scheduler = new Scheduler(1)
  const cluster = new Cluster({
    scheduler,
    service,
    member: {},
    guard: (_, run) => run(),
    onStarted: () => {},
    findSuccessor: () => undefined
  })
  let powerCuts = 0
  const main = async (): Promise<void> => {
    for (const [i, replica] of cluster.members.entries()) {
      // The first write creates the data directory, the second one stores the key, and the
      // third one records the bootstrap.
      let writes = 0
      replica.files.beforeWrite = () => {
        if (i + 1 === founder || ++writes !== 2) return
        powerCuts++
        scheduler.driver.after(1_000, replica.cutPower())
      }
      cluster.unpark(replica)
    }
    await cluster.ready()
  }
  await withSimulatedGlobals(() => scheduler.run(main))
  assert.isUndefined(scheduler.failure)
  assert.strictEqual(powerCuts, 2)
})
