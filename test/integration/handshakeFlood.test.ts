/** An unauthenticated connection cannot exhaust a node's CPU with handshakes. */

import { expect, it } from "vitest"
import { Bracha } from "../../apps/reliable-broadcast/bracha.ts"
import { keygenWith } from "../support/cli.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"
import { floodHandshakes } from "../system/attacks/handshakeFlood.ts"

/** Starts node 1 of a group with encrypted links, and returns its port. */
const startOne = async (): Promise<number> => {
  const keys = keygenWith("--group", "proven", "--clients", "any")
  const group = await SocketGroup.make({ size: 4, keys })
  await group.deploy(1, Bracha)
  return group.port(1)
}

it("a node closes a connection that floods it with handshakes, after bounded work", async () => {
  const { begun, signed, refused } = await floodHandshakes(await startOne(), 1_000)
  expect(signed).toBeGreaterThan(0)
  expect(signed).toBeLessThan(500)
  expect(new Set(refused)).toEqual(new Set([429]))
  expect(begun).toBeLessThan(1_000)
})
