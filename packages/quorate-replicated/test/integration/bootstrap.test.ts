import { expect, it } from "vitest"
import { findFreePorts } from "../../../../test/support/processes/program.ts"
import { Bootstrapper } from "../../src/cluster/bootstrap.ts"
import { makeHttpControlPlane } from "../../src/cluster/controlPlane.ts"
import { runCommand } from "../support/cli.ts"

it("Bootstrapper wakes the first replica on contact, and the other on bootstrap", async () => {
  const nodes = (await findFreePorts(2)).map((port, i) => ({
    id: i + 1,
    address: `127.0.0.1:${port}`
  }))
  const group = { group: "seats", faults: "crash", f: 0, durable: true, nodes } as const
  const control = makeHttpControlPlane(undefined)
  const [first, last] = nodes.map(({ address }) => new Bootstrapper(group, address, control))
  const closeFirst = await control.serveBootstrap(nodes[0]!.address, first!)
  const closeLast = await control.serveBootstrap(nodes[1]!.address, last!)
  const [mayBegin, begins] = [
    first!.waitForChange(),
    last!.waitForChange().then(() => last!.isBootstrapped)
  ]
  await expect(control.changeMembers(nodes[0]!.address, { case: undefined })).rejects.toThrow(
    /waiting to join a group/
  )
  await mayBegin
  expect(await first!.bootstrap()).toBeUndefined()
  expect(await begins).toBe(true)
  await Promise.all([closeFirst(), closeLast()])
})

it.each(["localhost", "127.0.0.1:99999", "[::1:7100", "http://127.0.0.1:7100"])(
  "quorate-replicated bootstrap rejects the invalid address %s with a usage error",
  async (address) => {
    const { code, stderr } = await runCommand(["bootstrap", address])
    expect(stderr).toContain(`invalid address "${address}"`)
    expect(code).toBe(2)
  }
)
