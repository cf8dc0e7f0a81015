import { describe, expect, it, onTestFinished } from "vitest"
import { eventually } from "../../../../test/support/eventually.ts"
import { findFreePorts, makeTempDir } from "../../../../test/support/processes/program.ts"
import { SILENT } from "../../../../test/support/telemetry/logLines.ts"
import { type ReplicatedService, replicated, type StartOptions } from "../../src/index.ts"

const serviceNamed = (name: string) =>
  replicated({ name, state: () => ({ count: 0 }), commands: { add: (state) => ++state.count } })
const carts = serviceNamed("carts")
const addresses = async (count: number) =>
  (await findFreePorts(count)).map((it) => `127.0.0.1:${it}`)

/** Starts a replica, waits for a report that matches `pattern`, and then aborts the start. */
const expectWait = async (options: StartOptions, pattern: RegExp, service = carts) => {
  const lines: Array<string> = []
  const abort = new AbortController()
  const fail = (_: object, line: string) => {
    lines.push(line)
    // An exception in a timer would surface as an unhandled error and fail the test run.
    throw new Error("the logger is broken")
  }
  const logger = { ...SILENT, warn: fail }
  const outcome = service.start({ ...options, logger, signal: abort.signal }).catch((it) => it)
  await eventually(() => expect(lines).toContainEqual(expect.stringMatching(pattern)))
  const reason = new Error("the caller gave up")
  abort.abort(reason)
  expect(await outcome).toBe(reason)
}

const QUORUM = /^startup is waiting for a quorum of replicas/

describe("start", () => {
  it("reports a missing quorum after a restart, and releases its data when aborted", async () => {
    const nodes = await addresses(3)
    const options = [1, 2, 3].map((id) => ({ nodes, id, dataDir: makeTempDir() }))
    const startAll = () => Promise.all(options.map((it) => carts.start({ ...it, logger: SILENT })))
    const first = await startAll()
    await Promise.all(first.map((node) => node.stop()))
    await expectWait(options[0]!, QUORUM)
    const second = await startAll()
    await Promise.all(second.map((node) => node.stop()))
  })

  it("reports a peer that is waiting to bootstrap a different service", async () => {
    const nodes = await addresses(2)
    const abort = new AbortController()
    const other = { nodes, id: 2, dataDir: makeTempDir(), signal: abort.signal, logger: SILENT }
    const users = serviceNamed("users")
      .start(other)
      .catch(() => {})
    onTestFinished(async () => {
      abort.abort()
      await users
    })
    const mismatch = /^configuration mismatch: \S+ runs "users", not "carts"/
    await expectWait({ nodes, dataDir: makeTempDir() }, mismatch)
  })

  it("reports a peer that is waiting for other nodes", async () => {
    const nodes = await addresses(3)
    const options = (id: number) => ({ nodes: nodes.slice(0, id + 1), id, dataDir: makeTempDir() })
    const mismatch = /^configuration mismatch: \S+ is waiting for .*; give every node the same list/
    const abort = new AbortController()
    const other = carts.start({ ...options(2), signal: abort.signal, logger: SILENT })
    await expectWait(options(1), mismatch).finally(() => abort.abort())
    await expect(other).rejects.toThrow()
  })

  it("reports a running replica of a different service instead of joining its group", async () => {
    const nodes = await addresses(2)
    const users = await serviceNamed("users").start({ nodes: [nodes[0]!], dataDir: makeTempDir() })
    onTestFinished(() => users.stop())
    const mismatch = /^configuration mismatch: \S+ runs "users", not "carts"/
    await expectWait({ nodes, id: 2, dataDir: makeTempDir() }, mismatch)
    expect(await users.commands.add(undefined)).toBe(1)
  })
})

describe("start with a stored state", () => {
  const restart = async (service: ReplicatedService<any, any, any, any>, options: StartOptions) =>
    (await service.start({ ...options, logger: SILENT })).stop()

  it("fails if a field was added without a migration, and explains the fix", async () => {
    const options = { nodes: await addresses(1), dataDir: makeTempDir() }
    await restart(carts, options)
    const changed = { name: "carts", state: () => ({ count: 0, total: 0 }), commands: {} }
    await expect(restart(replicated(changed), options)).rejects.toThrow(
      /state\.total is missing; .* version 2 with "previous" and "migrate"/
    )
    const migrate = ({ count }: { count: number }) => ({ count, total: 0 })
    await restart(replicated({ ...changed, version: 2, previous: carts, migrate }), options)
  })

  it("succeeds whatever the commands of an unchanged definition have done", async () => {
    const options = { nodes: await addresses(1), dataDir: makeTempDir() }
    const service = replicated({
      name: "carts",
      state: () => ({ items: [] as object }),
      commands: { clear: (state) => (state.items = {}) }
    })
    const node = await service.start({ ...options, logger: SILENT })
    await node.commands.clear(undefined)
    await node.stop()
    await restart(service, options)
  })
})
