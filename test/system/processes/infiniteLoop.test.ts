/** A command that never terminates blocks one replica, but not the whole group. */

import { assert, it } from "vitest"
import { ServiceCluster } from "../../support/processes/serviceCluster.ts"

it("two replicas remain available and reject a command that hangs the leader", async () => {
  const cluster = await ServiceCluster.make({ program: "test/support/programs/spinningCounter.ts" })
  await cluster.startAll()
  const ask = async (id: number, path: string): Promise<string> =>
    (await fetch(cluster.url(id) + path)).text()
  assert.strictEqual(await ask(1, "/add"), "1")

  // The leader never responds. The other replicas retry at the next leader, which limits CPU time.
  const ends = cluster.ids.map(async (id) => [id, await ask(id, "/spin")] as const)
  const [one, end] = await Promise.race(ends)
  assert.match(end, /exceeded its CPU time limit of 300 ms/)
  assert.match(await ask(one, "/add"), /^2$/)
})
