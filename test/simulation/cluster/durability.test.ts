// biome-ignore-all lint/nursery/noJsRestrictedProperties: these sleeps use virtual time
/** Tests what `quorate-replicated` exposes while a command is not yet durable on a quorum. */
import { assert, describe, it } from "vitest"
import { replicated } from "../../src/index.ts"
import { Cluster } from "../../src/simulation/cluster.ts"
import { withSimulatedGlobals } from "../../src/simulation/globals.ts"
import type { AnyService } from "../../src/simulation/replica.ts"
import { Scheduler } from "../../src/simulation/scheduler.ts"

/** Shorter than the election timeout, so that the leader stays the same. */
const STALL_MS = 200

const service: AnyService = replicated({
  name: "counter",
  state: () => ({ count: 0 }),
  commands: { add: (state) => ++state.count }
})

describe("a command that only one replica has persisted", () => {
  it("is not visible in a result, a state or the change feed, at any replica", async () => {
    const scheduler = new Scheduler(1)
    const cluster = new Cluster({
      scheduler,
      service,
      member: {},
      guard: (_, run) => run(),
      onStarted: () => {},
      findSuccessor: () => undefined
    })
    const observed = { results: 0, changes: 0 }
    const observe = () => ({
      ...observed,
      states: cluster.running.map(({ node }) => (node.state as { count: number }).count)
    })
    const expected = (count: number) => ({
      results: count,
      changes: 3 * count,
      states: [count, count, count]
    })
    let count = 0
    const main = async (): Promise<void> => {
      for (const replica of cluster.members) cluster.unpark(replica)
      await cluster.ready()
      for (const { process, node } of cluster.running)
        void process.run(async () => {
          for await (const _ of node.changes()) observed.changes++
        })
      // The leader and each follower take turns as the caller and as the only working disk.
      for (const working of cluster.members) {
        for (const { process, node } of cluster.running) {
          await scheduler.sleep(5 * STALL_MS)
          assert.deepEqual(observe(), expected(count))
          for (const { files } of cluster.members.filter((it) => it !== working))
            files.stalledUntilMs = scheduler.nowMs + STALL_MS
          void process.run(() => node.commands["add"]!(undefined).then(() => observed.results++))
          await scheduler.sleep(STALL_MS / 2)
          assert.deepEqual(observe(), expected(count++))
        }
      }
    }
    await withSimulatedGlobals(() => scheduler.run(main))
    assert.deepEqual([scheduler.failure, count], [undefined, 9])
  })
})
