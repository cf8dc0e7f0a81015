/** A command that never terminates blocks one replica, but not the whole group. */

import { assert, it } from "vitest"
import { ServiceCluster } from "../../../../test/support/processes/serviceCluster.ts"

it("two replicas remain available and reject a command that hangs the leader", async () => {
  const cluster = await ServiceCluster.make({
    program: "packages/quorate-replicated/test/support/spinningCounter.ts"
  })
  await cluster.startAll()
  // A call goes to every replica, because the test does not know which replica is blocked.
  const ask = (path: string): Promise<string> =>
    Promise.any(cluster.ids.map(async (id) => (await fetch(cluster.url(id) + path)).text()))
  assert.strictEqual(await ask("/add/first"), "1")

  // The leader never responds. The other replicas retry at the next leader, which limits CPU time.
  assert.match(await ask("/spin"), /"spin" exceeded its CPU time limit of 300 ms/)
  // The next leader also survives the first attempt of a command that it has never executed.
  assert.match(await ask("/loop"), /"loop" exceeded its CPU time limit of 300 ms/)
  assert.strictEqual(await ask("/add/second"), "2")
})
