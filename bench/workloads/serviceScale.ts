/**
 * Measures the throughput and memory of a replicated service as its state grows, for the page
 * docs/services/limits-and-scale.md. Run with `--help` for usage.
 */
import { type ChildProcess, fork } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, rmSync } from "node:fs"
import { join } from "node:path"
import { bundle } from "../../tools/lib/bundle.ts"
import { exitIfHelpRequested } from "../../tools/lib/options.ts"
import { findFreeAddresses } from "../harness/host/freePorts.ts"

exitIfHelpRequested(`Usage:
  node --conditions=quorate-source bench/workloads/serviceScale.ts [ROWS...]

Grow a table on three replicas. At each size, print the throughput of commands that overwrite one
row, with 1 and 64 calls in flight at one replica, and then the largest replica's resident memory.

Arguments:
  ROWS  The table's sizes, in ascending order (default: 1000 100000 1000000)

Example:
  node --conditions=quorate-source bench/workloads/serviceScale.ts 1000 50000
`)

const sizes = process.argv.length > 2 ? process.argv.slice(2).map(Number) : [1e3, 1e5, 1e6]
const folder = mkdtempSync(join("/var/tmp", "quorate-scale-"))
const nodes = await findFreeAddresses(3)
// Users run a bundle. Loading the TypeScript sources would add the type stripper's memory.
const program = join(folder, "replica.mjs")
await bundle(join(import.meta.dirname, "scaleReplica.ts"), program)
const replicas = nodes.map(() => fork(program))
const ask = async (replica: ChildProcess, request: object | number | string) => {
  replica.send(request)
  const [answer] = await once(replica, "message")
  return answer
}
const getMemory = async (): Promise<number> =>
  Math.max(...(await Promise.all(replicas.map((replica) => ask(replica, "memory")))))
await Promise.all(replicas.map((replica) => once(replica, "message")))
await Promise.all(
  replicas.map((replica, i) => ask(replica, { nodes, id: i + 1, dataDir: join(folder, `${i}`) }))
)
console.log(`memory after startup: ${await getMemory()} MiB`)
console.log("| Rows | Commands/s, 1 in flight | Commands/s, 64 in flight | Memory (MiB) |")
for (const size of sizes) {
  const cells: Array<number> = [size, ...(await ask(replicas[0]!, size)), await getMemory()]
  console.log(`| ${cells.map((cell) => cell.toLocaleString("en")).join(" | ")} |`)
}
for (const replica of replicas) replica.kill("SIGKILL")
await Promise.all(replicas.map((replica) => once(replica, "exit")))
rmSync(folder, { recursive: true })
