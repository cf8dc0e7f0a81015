/** An unauthenticated connection cannot exhaust a node's CPU with handshakes. */
import { join } from "node:path"
import { Effect, Exit, Layer, Scope } from "effect"
import { expect, it, onTestFinished } from "vitest"
import { Bracha } from "../../examples/reliable-broadcast/bracha.ts"
import { NodeGroup } from "../../src/platform-node/index.ts"
import * as Replica from "../../src/runtime/server/Replica.ts"
import { runKeygen } from "../support/cli.ts"
import { findFreePorts, makeTempDir } from "../support/processes/program.ts"
import { floodHandshakes } from "../system/attacks/handshakeFlood.ts"

/** Starts node 1 of a group with encrypted links, and returns its port. */
const startOne = async (): Promise<number> => {
  const folder = join(makeTempDir(), "keys")
  const ports = await findFreePorts(4)
  const at = ports.flatMap((port) => ["--address", `127.0.0.1:${port}`])
  const args = ["--group", "proven", "--nodes", "4", "--clients", "any", "--out", folder, ...at]
  expect(runKeygen(args)).toMatchObject({ code: 0 })
  const key = join(folder, "node-1.pem")
  const member = NodeGroup.layerMember(join(folder, "group.json"), 1, { key })
  const scope = Scope.makeUnsafe()
  onTestFinished(() => Effect.runPromise(Scope.close(scope, Exit.void)))
  const node = Replica.layer(Bracha).pipe(Layer.provide(member))
  await Effect.runPromise(Layer.buildWithScope(node, scope))
  return ports[0]!
}

it("a node closes a connection that floods it with handshakes, after bounded work", async () => {
  const { begun, signed, refused } = await floodHandshakes(await startOne(), 1_000)
  expect(signed).toBeGreaterThan(0)
  expect(signed).toBeLessThan(500)
  expect(new Set(refused)).toEqual(new Set([429]))
  expect(begun).toBeLessThan(1_000)
})
