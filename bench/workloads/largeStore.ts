/**
 * Measures event loop pauses and memory usage of a large key-value store during writes, state
 * transfer and restart. Each node runs in a separate process. Run with `--help` for usage.
 */
import { type ChildProcess, fork } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Effect, Exit, Layer, Scope, Stream } from "effect"
import type { GroupConfig } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { submit } from "../../apps/paxos/kv/client.ts"
import { put } from "../../apps/paxos/kv/commands.ts"
import { ReplicatedStore } from "../../apps/paxos/kv/replicatedStore.ts"
import { Paxos } from "../../apps/paxos/protocol.ts"
import { Result_Outcome } from "../../gen/paxos/v1/store_pb.ts"
import { exitIfHelpRequested } from "../../tools/lib/options.ts"
import { findFreePorts } from "../harness/host/freePorts.ts"

/** The usage that a node reports to the parent. Each report resets `pauseMs`. */
interface NodeUsage {
  /**
   * The longest time for which the event loop was blocked. It is measured in thread CPU time, which
   * excludes the time that other processes were running.
   */
  readonly pauseMs: number
  readonly rssBytes: number
}

exitIfHelpRequested(`Usage:
  node --conditions=quorate-source bench/workloads/largeStore.ts [KEYS] [BYTES] [NODES]

Fill the key-value store, and measure pauses and memory during writes, state transfer and restart.

Arguments:
  KEYS   Number of keys (default: 100000)
  BYTES  Size of each value (default: 1000)
  NODES  Number of nodes (default: 3)

Example:
  node --conditions=quorate-source bench/workloads/largeStore.ts 25000 2000
`)

const NODE_FLAG = "--node"

const cpuMs = (): number => {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1_000
}

const runNode = async (group: GroupConfig, id: number, dataDir: string): Promise<void> => {
  const member = NodeGroup.layerMember(group, id, { dataDir })
  const replica = Replica.layer(ReplicatedStore).pipe(Layer.provide(member))
  await Effect.runPromise(Layer.buildWithScope(replica, Scope.makeUnsafe()))
  // Pauses during startup are not counted, because the node was not reachable yet.
  let [pauseMs, beforeMs] = [0, cpuMs()]
  setInterval(() => {
    const nowMs = cpuMs()
    pauseMs = Math.max(pauseMs, nowMs - beforeMs)
    beforeMs = nowMs
  }, 1)
  process.on("message", () => {
    process.send!({ pauseMs, rssBytes: process.memoryUsage.rss() } satisfies NodeUsage)
    pauseMs = 0
  })
  // Exit without a final write, to simulate a crash.
  process.on("disconnect", () => process.exit(0))
  process.send!("runs")
}

class NodeProcess {
  private child: ChildProcess | undefined
  private readonly args: ReadonlyArray<string>

  constructor(group: GroupConfig, id: number, folder: string) {
    this.args = [NODE_FLAG, JSON.stringify(group), String(id), join(folder, `node-${id}`)]
  }
  async start(): Promise<void> {
    const execArgv = ["--conditions=quorate-source", ...process.execArgv.slice(1)]
    this.child = fork(import.meta.filename, this.args, { execArgv })
    await once(this.child, "message")
  }
  async usage(): Promise<NodeUsage> {
    this.child!.send("usage")
    const [usage] = await once(this.child!, "message")
    return usage as NodeUsage
  }
  async kill(): Promise<void> {
    const ended = once(this.child!, "exit")
    this.child!.disconnect()
    await ended
  }
}

/** The maximum total size of the values in one command. */
const COMMAND_BYTES = 400_000
const CONCURRENCY = 4

const main = async (): Promise<void> => {
  const [keys = 100_000, valueBytes = 1_000, size = 3] = process.argv.slice(2).map(Number)
  const folder = mkdtempSync(join(tmpdir(), "quorate-large-"))
  const ports = await findFreePorts(size)
  const group: GroupConfig = {
    group: "large",
    faults: "crash",
    durable: true,
    security: "plaintext",
    ...(size < 3 && { f: 0 }),
    stateBytesMax: Math.max(2 ** 20, Math.ceil(1.1 * keys * (valueBytes + 64))),
    nodes: ports.map((port, i) => ({
      id: i + 1,
      address: `127.0.0.1:${port}`,
      key: NodeGroup.createDataDir(join(folder, `node-${i + 1}`))
    }))
  }
  const nodes = group.nodes.map(({ id }) => new NodeProcess(group, id, folder))
  const report = async (label: string, targets = nodes): Promise<void> => {
    const used = await Promise.all(targets.map((node) => node.usage()))
    const text = used.map(
      ({ pauseMs, rssBytes }) => `${pauseMs.toFixed(0)} ms, ${(rssBytes / 2 ** 20).toFixed(0)} MiB`
    )
    console.log(`${label}: longest pause and RSS per node: ${text.join("; ")}`)
  }
  const startNodes = async (label: string, targets = nodes): Promise<void> => {
    const startMs = performance.now()
    await Promise.all(targets.map((node) => node.start()))
    console.log(`${label} in ${((performance.now() - startMs) / 1_000).toFixed(1)} s`)
  }
  const scope = Scope.makeUnsafe()
  const client = Paxos.layer.pipe(Layer.provide(NodeGroup.layer(group)))
  const value = "v".repeat(valueBytes)
  const putsPerCommand = Math.max(1, Math.min(100, Math.floor(COMMAND_BYTES / valueBytes)))
  await startNodes("all nodes started")
  const context = await Effect.runPromise(Layer.buildWithScope(client, scope))
  const write = async (label: string, from: number, to: number, step = 1): Promise<void> => {
    const times: Array<number> = []
    let next = from
    const runWriter = async (): Promise<void> => {
      while (next < to) {
        const operations = []
        for (; next < to && operations.length < putsPerCommand; next++) {
          const key = `key-${String((next * step) % keys).padStart(9, "0")}`
          operations.push(...put(key, value).operations)
        }
        const startMs = performance.now()
        const { outcome } = await Effect.runPromise(
          Effect.provideContext(submit({ operations }, { timeout: 60_000 }), context)
        )
        if (outcome !== Result_Outcome.OK) throw new Error(`put failed with outcome ${outcome}`)
        times.push(performance.now() - startMs)
      }
    }
    const startMs = performance.now()
    await Promise.all(Array.from({ length: CONCURRENCY }, runWriter))
    const seconds = ((performance.now() - startMs) / 1_000).toFixed(1)
    times.sort((a, b) => a - b)
    const [median, p99, most] = [0.5, 0.99, 1].map((share) =>
      times[Math.floor(share * (times.length - 1))]!.toFixed(0)
    )
    const latency = `command latency: p50 ${median} ms, p99 ${p99} ms, max ${most} ms`
    console.log(`${label}: ${to - from} keys in ${seconds} s; ${latency}`)
  }
  /** Waits until all nodes have applied the same commands. No writes may be in flight. */
  const caughtUp = async (): Promise<void> => {
    const startMs = performance.now()
    const applied = Paxos.use((paxos) => Stream.runCollect(paxos.status.replies({}))).pipe(
      Effect.map((all) => all.map(({ message }) => message.applied)),
      Effect.orElseSucceed(() => [])
    )
    for (let all: ReadonlyArray<number> = []; all.length < size || new Set(all).size > 1;)
      all = await Effect.runPromise(Effect.provideContext(applied, context))
    console.log(
      `restarted node caught up in ${((performance.now() - startMs) / 1_000).toFixed(1)} s`
    )
  }
  for (let part = 0; part < 4; part++) {
    await write("insert", (keys * part) / 4, (keys * (part + 1)) / 4)
    await report("after inserts")
  }
  const last = nodes.at(-1)!
  const others = nodes.slice(0, -1)
  if (size >= 3) await last.kill()
  // A large prime stride scatters the keys, so that every page of the table is modified.
  await write("update", 0, keys / 5, 7_919)
  if (size >= 3) {
    await report("after updates", others)
    await startNodes("stopped node restarted", [last])
    await caughtUp()
    await report("state transfer (senders)", others)
    await report("state transfer (receiver)", [last])
  } else await report("after updates")
  await Promise.all(nodes.map((node) => node.kill()))
  await startNodes("all nodes restarted")
  await write("update", 0, putsPerCommand)
  await report("after restart")
  await Promise.all(nodes.map((node) => node.kill()))
  await Effect.runPromise(Scope.close(scope, Exit.void))
  rmSync(folder, { recursive: true })
}

if (process.argv[2] === NODE_FLAG) {
  const [, , , group, id, folder] = process.argv
  await runNode(JSON.parse(group!), Number(id), folder!)
} else await main()
