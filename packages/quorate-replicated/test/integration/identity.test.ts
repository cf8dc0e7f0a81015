/** Replicas and clients that meet the wrong replica, the wrong cluster or the wrong disk. */
import { once } from "node:events"
import { readdirSync } from "node:fs"
import { connect, createServer } from "node:net"
import { join } from "node:path"
import { expect, it, onTestFinished, vi } from "vitest"
import { Host } from "../../../../src/runtime/host/host.ts"
import { eventually, LONG_TIMEOUT } from "../../../../test/support/eventually.ts"
import { findFreePorts, makeTempDir } from "../../../../test/support/processes/program.ts"
import { logTo } from "../../../../test/support/telemetry/logLines.ts"
import { replicated, type StartOptions } from "../../src/index.ts"
import { runCommand } from "../support/cli.ts"

const ledger = replicated({
  name: "ledger",
  state: () => ({ items: [] as Array<string> }),
  commands: { add: (state, item: string) => state.items.push(item) }
})

const setUp = async (size = 3) => {
  const ports = await findFreePorts(size)
  const nodes = ports.map((port) => `127.0.0.1:${port}`)
  const root = makeTempDir()
  const warnings: Array<string> = []
  const aborter = new AbortController()
  const start = (disk: string, id: number, options?: Partial<StartOptions>) => {
    const common = { nodes, id, dataDir: join(root, `${disk}-${id}`), signal: aborter.signal }
    const starting = ledger.start({
      ...common,
      logger: logTo(warnings),
      ...options
    } as StartOptions)
    const settled = starting.catch(() => undefined)
    onTestFinished(async () => {
      aborter.abort()
      await (await settled)?.stop()
    })
    return starting
  }
  const startAll = (disk: string) => Promise.all(nodes.map((_, i) => start(disk, i + 1)))
  const warns = (pattern: RegExp) =>
    eventually(() => expect(warnings).toContainEqual(expect.stringMatching(pattern)))
  return { ports, nodes, root, warnings, start, startAll, warns }
}
const stopAll = (replicas: ReadonlyArray<{ readonly stop: () => Promise<void> }>) =>
  Promise.all(replicas.map((it) => it.stop()))
const isPending = async (promise: Promise<unknown>) =>
  (await Promise.race([promise, Promise.resolve("pending")])) === "pending"

it("one empty replica cannot answer for another during a bootstrap", async () => {
  const { ports, start, warns } = await setUp()
  const alias = createServer((from) => {
    const to = connect(ports[1]!, "127.0.0.1")
    for (const socket of [from, to]) socket.on("error", () => {})
    from.pipe(to).pipe(from)
  }).listen(ports[2]!, "127.0.0.1")
  onTestFinished(() => void alias.close())
  await once(alias, "listening")
  const starting = Promise.race([start("empty", 1), start("empty", 2)])
  await warns(new RegExp(`^misrouted address: \\S+:${ports[2]} leads to .*:${ports[1]}`))
  await warns(/^waiting to join a cluster/)
  expect(await isPending(starting)).toBe(true)
})

it("a replica with an earlier cluster's disk neither serves nor disturbs the others", async () => {
  const { root, warnings, start, startAll, warns } = await setUp()
  await stopAll(await startAll("earlier"))
  const [first, , third] = await startAll("current")
  await third!.stop()
  const listFiles = () => readdirSync(join(root, "earlier-3"), { recursive: true })
  const files = listFiles()
  const foreign = start("earlier", 3)
  await warns(/^data directory \S+earlier-3 belongs to another cluster/)
  await warns(/^\S+ belongs to another cluster: .*check which node has the wrong volume/)
  expect(await first!.commands.add("a", LONG_TIMEOUT)).toBe(1)
  expect(await isPending(foreign)).toBe(true)
  expect(listFiles()).toEqual(files)
  expect(warnings.join("\n")).not.toContain("quarantined")
})

it("leftover disks that form a quorum stay out, even while the cluster is down", async () => {
  const { nodes, warnings, start, startAll, warns } = await setUp()
  await stopAll(await startAll("earlier"))
  const current = await start("current", 1, { nodes: nodes.slice(0, 1) })
  for (const isUp of [true, false]) {
    if (!isUp) await current.stop()
    warnings.length = 0
    const aborter = new AbortController()
    const leftovers = [2, 3].map((id) => start("earlier", id, { signal: aborter.signal }))
    for (const id of [2, 3])
      await warns(new RegExp(`^data directory \\S+-${id} belongs to another`))
    aborter.abort()
    for (const leftover of leftovers) await expect(leftover).rejects.toThrow("aborted")
  }
})

it("a newer cluster's volume stays out although it is a quorum by itself", async () => {
  const { nodes, start, startAll, warns } = await setUp()
  await stopAll(await startAll("a"))
  await (await start("newer", 3, { nodes: nodes.slice(2), id: 1 })).stop()
  const [first] = await Promise.all([1, 2].map((id) => start("a", id)))
  const foreign = start("newer", 3)
  await warns(/^data directory \S+newer-3 belongs to another cluster/)
  expect(await first!.commands.add("a", LONG_TIMEOUT)).toBe(1)
  expect(await isPending(foreign)).toBe(true)
})

it("the last replica with data reports that the others have lost theirs", async () => {
  const { start, startAll, warns } = await setUp()
  await stopAll((await startAll("a")).slice(1))
  for (const id of [2, 3]) void start("b", id)
  await warns(/^quorum lost: .* started without their data/)
})

it("replacing a disk produces no warning about the configuration", async () => {
  const { warnings, start, startAll } = await setUp()
  const [first, , third] = await startAll("a")
  await third!.stop()
  const onLinkEnd = vi.spyOn(Host.prototype, "onLinkEnd")
  onTestFinished(() => onLinkEnd.mockRestore())
  await (await start("b", 3)).commands.add("a")
  // The old epoch keeps dialing the former member, and reaches its replacement.
  await eventually(() => onLinkEnd.mock.calls.some(([, { text }]) => text.includes("mismatch")))
  await first!.commands.add("b")
  expect(warnings.filter((line) => /mismatch|wrong_group/.test(line))).toEqual([])
})

it("a cluster shrinks from three replicas to one, and readmits one on request", async () => {
  const { nodes, start, startAll, warns } = await setUp()
  const replicas = await startAll("a")
  for (const i of [2, 1]) {
    const remove = () => runCommand(["remove", nodes[i]!, "--nodes", nodes[0]!, "--json"])
    const { stdout } = await remove()
    expect(JSON.parse(stdout).members).toEqual(nodes.slice(0, i))
    await replicas[i]!.stop()
    expect((await remove()).stdout).toBe(stdout)
    await replicas[0]!.commands.add("a", LONG_TIMEOUT)
  }
  const removed = start("a", 3)
  await warns(/is no longer a member of the cluster/)
  expect((await runCommand(["readmit", "--nodes", `${nodes[0]},${nodes[2]}`])).code).toBe(0)
  expect((await removed).state.items).toHaveLength(2)
})

it("a remote client stays with its cluster when an address leads to another", async () => {
  const { nodes, start } = await setUp(2)
  const [advertised, mapped] = nodes as [string, string]
  const startOwn = () => start("own", 1, { nodes: [advertised], listen: mapped })
  const [own, other] = await Promise.all([startOwn(), start("other", 1, { nodes: [advertised] })])
  const client = ledger.connect({ nodes: [mapped] })
  onTestFinished(() => client.close())
  await client.commands.add("before")
  await own.stop()
  await expect(client.commands.add("during", { timeoutMs: 1_000 })).rejects.toThrow("wrong cluster")
  await startOwn()
  expect(await client.commands.add("after", LONG_TIMEOUT)).toBe(2)
  expect(await other.read(({ items }) => items)).toEqual([])
})

it("a remote client chooses the cluster of most of its addresses, or none", async () => {
  const { nodes, start } = await setUp()
  const [stray, ...own] = nodes as [string, string, string]
  await start("other", 1, { nodes: [stray] })
  const [first] = await Promise.all([1, 2].map((id) => start("own", id, { nodes: own })))
  const [client, torn] = [nodes, [stray, own[0]!]].map((nodes) => ledger.connect({ nodes }))
  onTestFinished(async () => void (await Promise.all([client!.close(), torn!.close()])))
  await client!.commands.add("a")
  expect(await first!.read(({ items }) => items)).toEqual(["a"])
  await expect(torn!.commands.add("b", { timeoutMs: 1_000 })).rejects.toThrow("different clusters")
})
