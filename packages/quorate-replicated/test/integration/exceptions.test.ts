/** A service's exceptions reach the logger with their stacks, and never reach a caller. */
import { createClient } from "@connectrpc/connect"
import { command, RejectedError, replicated } from "quorate-replicated"
import { expect, it, onTestFinished, vi } from "vitest"
import { makeRpcTransport } from "../../../../src/platform-node/http2/controlTransport.ts"
import { eventually, LONG_TIMEOUT } from "../../../../test/support/eventually.ts"
import { findFreePorts, makeTempDir } from "../../../../test/support/processes/program.ts"
import { logTo } from "../../../../test/support/telemetry/logLines.ts"
import { BatchReceiver } from "../../src/cluster/forwarding.ts"
import { Inspection } from "../../src/gen/replicated/v1/inspection_pb.ts"
import { ServiceReplica } from "../../src/replica.ts"
import { FakeConsensus } from "../support/fakeConsensus.ts"

const SECRET = "hunter2"
function queryDatabase(): never {
  throw new Error(SECRET, { cause: new Error("connection refused") })
}
const LOGGED = new RegExp(`${SECRET}\n\\s+at .*queryDatabase[^]*connection refused`)

const definition = {
  name: "vault",
  state: () => ({}),
  commands: {
    fail: (_: object, __: null) => queryDatabase(),
    reject: (_: object, __: null) => {
      throw new RejectedError("the vault is closed", 403)
    }
  }
}
const vault = replicated(definition)

const start = async (size: number) => {
  const addresses = (await findFreePorts(size)).map((port) => `127.0.0.1:${port}`)
  const warnings: Array<string> = []
  const options = { nodes: addresses, logger: logTo(warnings) }
  const nodes = await Promise.all(
    addresses.map((_, i) => vault.start({ ...options, id: i + 1, dataDir: makeTempDir() }))
  )
  onTestFinished(async () => void (await Promise.all(nodes.map((node) => node.stop()))))
  return { addresses, nodes, warnings }
}

type Caller = Record<"fail" | "reject", (input: null, options: {}) => Promise<unknown>>

const expectHidden = async (caller: Caller, warnings: Array<string>): Promise<void> => {
  warnings.length = 0
  const error = await caller.fail(null, LONG_TIMEOUT).catch((it) => it)
  expect(error).toEqual(
    new Error(`command "fail" failed with an internal error; see the replicas' logs`)
  )
  expect(error).not.toHaveProperty("cause")
  await eventually(() => expect(warnings.join()).toMatch(LOGGED))
  await expect(caller.reject(null, LONG_TIMEOUT)).rejects.toMatchObject({
    message: "the vault is closed",
    statusCode: 403
  })
}

it("a command's exception is hidden from callers at every replica and at a client", async () => {
  const { addresses, nodes, warnings } = await start(2)
  const client = vault.connect({ nodes: addresses })
  onTestFinished(client.close)
  for (const caller of [...nodes, client]) await expectHidden(caller.commands, warnings)
})

it("a follower learns of a rejection without resending the command", async () => {
  const { nodes } = await start(2)
  const resent = vi.spyOn(BatchReceiver.prototype, "execute")
  onTestFinished(() => resent.mockRestore())
  // A follower also resends when a busy machine delays the response.
  await eventually(async () => {
    resent.mockClear()
    for (const node of nodes)
      await expect(node.commands.reject(null)).rejects.toThrow(RejectedError)
    expect(resent).not.toHaveBeenCalled()
  })
})

it("a schema's exception is hidden", async () => {
  const check = command({ "~standard": { validate: queryDatabase } }, () => {})
  const group = new FakeConsensus(replicated({ ...definition, commands: { check } }))
  const reply = await group.call(2, "check", null).catch(String)
  expect(reply).toContain("internal error")
  expect(reply).not.toContain(SECRET)
  expect(group.warnings.join()).toMatch(LOGGED)
})

it("a migration's exception reaches only the operator who finalizes the upgrade", async () => {
  const group = new FakeConsensus(vault)
  await group.call(1, "reject", null).catch(() => {})
  const next = replicated({ ...definition, version: 2, previous: vault, migrate: queryDatabase })
  for (const id of [1, 2, 3]) group.restart(id, next)
  const finalizing = expect(group.finalizeAt(2)).rejects.toThrow(SECRET)
  await expect(group.call(2, "reject", null)).rejects.toThrow("the vault is closed")
  await finalizing
  expect(group.warnings.join()).toMatch(LOGGED)
})

it("an exception during inspection is hidden from the client", async () => {
  const { addresses, warnings } = await start(1)
  const inspection = createClient(Inspection, makeRpcTransport(addresses[0]!, undefined))
  const spies = [
    vi.spyOn(ServiceReplica.prototype, "rawState", "get").mockImplementation(queryDatabase),
    vi.spyOn(ServiceReplica.prototype, "changes").mockImplementation(async function* () {
      yield queryDatabase()
    })
  ]
  onTestFinished(() => void spies.map((spy) => spy.mockRestore()))
  for (const open of [() => inspection.getState({}), () => inspection.watch({})]) {
    warnings.length = 0
    const first: Promise<unknown> = open()[Symbol.asyncIterator]().next()
    expect(await first.catch(String)).toMatch(/^ConnectError: \[internal\] .*internal error$/)
    await eventually(() => expect(warnings.join()).toMatch(LOGGED))
  }
})
