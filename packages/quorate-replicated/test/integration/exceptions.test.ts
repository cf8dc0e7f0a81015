/** A service's exceptions reach the logger with their stacks, and never reach a caller. */
import { join } from "node:path"
import { create } from "@bufbuild/protobuf"
import { createClient } from "@connectrpc/connect"
import { command, RejectedError, replicated, type StartOptions } from "quorate/replicated"
import { expect, it, onTestFinished, vi } from "vitest"
import { Inspection } from "../../../../gen/replicated/v1/inspection_pb.ts"
import { CommandRequestSchema } from "../../../../gen/replicated/v1/replicated_pb.ts"
import { makeRpcTransport } from "../../../../src/platform-node/http2/controlTransport.ts"
import { encodeState } from "../../../../src/state/stateCodec.ts"
import { eventually, LONG_TIMEOUT } from "../../../../test/support/eventually.ts"
import { findFreePorts, makeTempDir } from "../../../../test/support/processes/program.ts"
import { SocketGroup } from "../../../../test/support/sockets/socketGroup.ts"
import { logTo } from "../../../../test/support/telemetry/logLines.ts"
import { BatchReceiver } from "../../src/cluster/forwarding.ts"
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

const start = async (options: ReadonlyArray<StartOptions>) => {
  const warnings: Array<string> = []
  const logger = logTo(warnings)
  const nodes = await Promise.all(options.map((it) => vault.start({ ...it, logger })))
  onTestFinished(async () => void (await Promise.all(nodes.map((node) => node.stop()))))
  return { nodes, warnings }
}

const startCrash = async (size: number) => {
  const addresses = (await findFreePorts(size)).map((port) => `127.0.0.1:${port}`)
  const options = addresses.map((_, i) => ({ nodes: addresses, id: i + 1, dataDir: makeTempDir() }))
  return { addresses, ...(await start(options)) }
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

it("a command's exception is hidden from callers at the leader and at a follower", async () => {
  const { nodes, warnings } = await startCrash(2)
  for (const node of nodes) await expectHidden(node, warnings)
})

it("a follower learns of a rejection without resending the command", async () => {
  const { nodes } = await startCrash(2)
  const resent = vi.spyOn(BatchReceiver.prototype, "execute")
  onTestFinished(() => resent.mockRestore())
  // A follower also resends when a busy machine delays the response.
  await eventually(async () => {
    resent.mockClear()
    for (const node of nodes) await expect(node.reject(null)).rejects.toThrow(RejectedError)
    expect(resent).not.toHaveBeenCalled()
  })
})

it("a command's exception is hidden from replicas and clients in Byzantine mode", async () => {
  const group = await SocketGroup.make({ size: 4, faults: "byzantine", keys: true, durable: true })
  const { nodes, warnings } = await start(
    group.ids.map((id) => {
      const dataDir = join(makeTempDir(), "data")
      return { group: group.groupFile, id, key: group.keyFile(id), dataDir }
    })
  )
  const client = vault.connect({ group: group.groupFile, key: group.keyFile(1) })
  onTestFinished(client.close)
  for (const caller of [nodes[0]!, client]) await expectHidden(caller, warnings)
})

it.each(["crash", "byzantine"] as const)("a schema's exception is hidden (%s)", async (mode) => {
  const check = command({ "~standard": { validate: queryDatabase } }, () => {})
  const group = new FakeConsensus(mode, replicated({ ...definition, commands: { check } }))
  const { application, program } = group.replica(1)
  const request = { name: "check", input: encodeState(null), version: program.version, fields: [] }
  // In Byzantine mode, replicas validate a request before they order it.
  const reply =
    mode === "crash"
      ? await group.call(2, "check", null).catch(String)
      : application.validate!(create(CommandRequestSchema, request), false)
  expect(reply).toContain("internal error")
  expect(reply).not.toContain(SECRET)
  expect(group.warnings.join()).toMatch(LOGGED)
})

it("a migration's exception reaches only the operator who finalizes the upgrade", async () => {
  const group = new FakeConsensus("crash", vault)
  await group.call(1, "reject", null).catch(() => {})
  const next = replicated({ ...definition, version: 2, previous: vault, migrate: queryDatabase })
  for (const id of [1, 2, 3]) group.restart(id, next)
  const finalizing = expect(group.finalize()).rejects.toThrow(SECRET)
  await expect(group.call(2, "reject", null)).rejects.toThrow("the vault is closed")
  await finalizing
  expect(group.warnings.join()).toMatch(LOGGED)
})

it("an exception during inspection is hidden from the client", async () => {
  const { addresses, warnings } = await startCrash(1)
  const inspection = createClient(Inspection, makeRpcTransport(addresses[0]!, undefined))
  const spies = [
    vi.spyOn(ServiceReplica.prototype, "state", "get").mockImplementation(queryDatabase),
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
