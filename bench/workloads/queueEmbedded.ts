/**
 * Measures the job queue in examples/queue with workers that run inside its replicas, which removes
 * the cost of HTTP. Each job takes three commands. Run with `--help` for usage.
 */
import { type ChildProcess, fork } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, rmSync } from "node:fs"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { queue } from "../../examples/queue/queue.ts"
import { findFreeAddresses } from "../../tools/lib/freePorts.ts"
import { exitIfHelpRequested } from "../../tools/lib/options.ts"
import { DATA_ROOTS } from "../harness/cluster.ts"

exitIfHelpRequested(`Usage:
  node --conditions=quorate-source bench/workloads/queueEmbedded.ts [REPLICAS] [WORKERS]

Measure the throughput of examples/queue with workers that run inside its replicas, without HTTP.

Arguments:
  REPLICAS  Number of replicas (default: 3)
  WORKERS   Total number of workers (default: 96)

Example:
  node --conditions=quorate-source bench/workloads/queueEmbedded.ts 5 100
`)

const [REPLICAS = 3, WORKERS = 96] = process.argv.slice(2).map(Number)
const WARMUP_MS = 20_000
const MEASURED_MS = 10_000

/** Starts on the parent's message, then reports its first completed command and its throughput. */
const runReplica = async (): Promise<void> => {
  process.on("disconnect", () => process.exit())
  process.send!("loaded")
  const [options] = await once(process, "message")
  const node = await queue.start(options)
  let added = 0
  const add = () => node.commands.add({ id: `${options.id}-${added++}`, payload: { to: "ann" } })
  await add()
  process.send!("answered")
  const work = async (worker: string): Promise<void> => {
    await Promise.all([add(), add()])
    for (;;) {
      const job = await node.commands.take({ worker })
      if (job !== null) await add().then(() => node.commands.finish(job))
    }
  }
  for (let i = 0; i < WORKERS / REPLICAS; i++) void work(`worker ${i}`)
  await sleep(WARMUP_MS)
  const { done } = node.state
  await sleep(MEASURED_MS)
  process.send!((1_000 * (node.state.done - done)) / MEASURED_MS)
}

const main = async (): Promise<void> => {
  const folder = mkdtempSync(join(DATA_ROOTS.disk, "quorate-queue-"))
  const nodes = await findFreeAddresses(REPLICAS)
  const replicas = nodes.map(() => fork(import.meta.filename, process.argv.slice(2)))
  const nextMessage = (replica: ChildProcess) => once(replica, "message")
  await Promise.all(replicas.map(nextMessage))
  const startMs = performance.now()
  for (const [i, replica] of replicas.entries())
    replica.send({ nodes: nodes.join(), id: `${i + 1}`, dataDir: join(folder, `${i + 1}`) })
  await Promise.all(replicas.map(nextMessage))
  console.log(`all replicas responded ${Math.round(performance.now() - startMs)} ms after startup`)
  const [[jobs]] = (await Promise.all(replicas.map(nextMessage))) as [[number]]
  console.log(`throughput: ${Math.round(jobs)} jobs/s`)
  for (const replica of replicas) replica.kill("SIGKILL")
  await Promise.all(replicas.map((replica) => once(replica, "exit")))
  rmSync(folder, { recursive: true })
}

await (process.send === undefined ? main() : runReplica())
