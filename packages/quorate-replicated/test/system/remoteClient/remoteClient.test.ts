/** A remote client in its own process, while the replicas' processes crash and freeze. */
import { expect, it } from "vitest"
import { formatRestrictedKey } from "../../../../../src/platform-node/cluster/sharedSecret.ts"
import { eventually } from "../../../../../test/support/eventually.ts"
import { runSource } from "../../../../../test/support/processes/program.ts"
import { SocketGroup } from "../../../../../test/support/sockets/socketGroup.ts"

const SECRET = "a long and unguessable secret"
const run = (role: string, options: object) =>
  runSource(
    "packages/quorate-replicated/test/system/remoteClient/counter.ts",
    [role, JSON.stringify(options)],
    {
      input: "open"
    }
  )

it("a client executes each call once, misses no event and exits after close", {
  timeout: 300_000
}, async () => {
  const group = await SocketGroup.make()
  const start = (id: number) => {
    const access = { nodes: group.addresses, secret: SECRET }
    return run("replica", { ...access, id, dataDir: group.dataDir(id) })
  }
  const replicas = group.ids.map(start)
  await Promise.all(replicas.map(({ started }) => started))
  const clientKey = formatRestrictedKey(SECRET, "client")
  const client = run("client", { nodes: group.address(1), clientKey })
  const progress = () => {
    const { length } = client.stdout
    return eventually(() =>
      expect(client.stdout.length, client.stderr).toBeGreaterThan(length + 10)
    )
  }
  await progress()
  for (const id of [1, 2, 3]) {
    await replicas[id - 1]!.stop("SIGKILL")
    await progress()
    replicas[id - 1] = start(id)
    await replicas[id - 1]!.started
  }
  for (const { child } of replicas.slice(0, 3)) {
    child.kill("SIGSTOP")
    await progress()
    child.kill("SIGCONT")
  }
  client.child.stdin!.end()
  const { code, stdout, stderr } = await client.ended
  expect({ code, stderr }).toEqual({ code: 0, stderr: "" })
  const { results, events } = JSON.parse(stdout.trim().split("\n").at(-1)!)
  expect(results).toEqual(Array.from(results, (_, i) => i + 1))
  expect(events).toEqual(results)
})
