import { assert, it } from "vitest"
import type { World } from "../../sim/cluster/simulate.ts"
import { runScript } from "./script.ts"

it.each([1, 2])("replicas complete a bootstrap that only replica %i persisted", async (founder) => {
  let powerCuts = 0
  const prepare = ({ cluster }: World): void => {
    for (const [i, replica] of cluster.members.entries()) {
      // The first write creates the data directory, the next two store the key through a temporary
      // file, and the fourth begins to record the bootstrap.
      let writes = 0
      replica.files.beforeWrite = () => {
        if (i + 1 === founder || ++writes !== 4) return
        powerCuts++
        cluster.scheduler.driver.after(1_000, replica.cutPower())
      }
    }
  }
  await runScript(async () => {}, { prepare })
  assert.strictEqual(powerCuts, 2)
})
