/** A command that never terminates blocks one replica, but not the whole group. */
import { join } from "node:path"
import { assert, it } from "vitest"
import { findFreePorts, makeTempDir, runSource } from "../../support/processes/program.ts"

it("two replicas remain available and reject a command that hangs the leader", async () => {
  const ports = await findFreePorts(6)
  const nodes = ports.slice(3).map((port) => `127.0.0.1:${port}`)
  const folder = makeTempDir()
  const running = ports.slice(0, 3).map((port, i) => {
    const data = join(folder, `${i}`)
    const env = { PORT: `${port}`, ID: `${i + 1}`, NODES: nodes.join(","), DATA_DIR: data }
    return runSource("test/support/programs/spinningCounter.ts", [], { env, input: "open" })
  })
  await Promise.all(running.map(({ started }) => started))
  const ask = async (i: number, path: string): Promise<string> =>
    (await fetch(`http://127.0.0.1:${ports[i]}${path}`)).text()
  assert.strictEqual(await ask(0, "/add"), "1")

  // The leader never responds. The other replicas retry at the next leader, which limits CPU time.
  const ends = [0, 1, 2].map(async (i) => [i, await ask(i, "/spin")] as const)
  const [one, end] = await Promise.race(ends)
  assert.match(end, /exceeded its CPU time limit of 300 ms/)
  assert.match(await ask(one, "/add"), /^2$/)
})
