// biome-ignore-all lint/nursery/noJsRestrictedProperties: these sleeps use virtual time
import { assert, it } from "vitest"
import { runScript } from "./script.ts"

/** Shorter than the election timeout, so that the leader stays the same. */
const STALL_MS = 200

it("no replica executes or acknowledges a write that only one replica has persisted", async () => {
  await runScript(async ({ cluster, clients, observer }) => {
    const { scheduler } = cluster
    // The leader and each follower take turns as the only working disk.
    for (const working of cluster.members) {
      await scheduler.sleep(5 * STALL_MS)
      const before = [observer.newest, clients.answered]
      for (const { files } of cluster.members.filter((it) => it !== working))
        files.stalledUntilMs = scheduler.nowMs + STALL_MS
      const written = clients.write()
      await scheduler.sleep(STALL_MS / 2)
      assert.deepEqual([observer.newest, clients.answered], before)
      assert.isTrue(await written)
    }
  })
})
