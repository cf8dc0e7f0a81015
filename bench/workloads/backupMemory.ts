/** Measures the peak memory of a backup and a restore on Linux. Run with `--help` for usage. */

import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { text } from "node:stream/consumers"
import { Effect } from "effect"
import { NodeGroup } from "quorate/platform-node"
import { submit } from "../../apps/paxos/kv/client.ts"
import { put } from "../../apps/paxos/kv/commands.ts"
import { layer } from "../../apps/paxos/kv/layer.ts"
import { exitIfHelpRequested } from "../../tools/lib/options.ts"
import { findFreeAddresses } from "../harness/host/freePorts.ts"

exitIfHelpRequested(`Usage:
  node --conditions=quorate-source bench/workloads/backupMemory.ts [MEGABYTES]

Back up a key-value store of one node, and restore the backup. Print one line of JSON per command,
with the command's peak resident memory and the increase in the node's resident memory.

Arguments:
  MEGABYTES  The size of the state (default: 50)

Example:
  node --conditions=quorate-source bench/workloads/backupMemory.ts 200
`)

const [MEGABYTES = "50"] = process.argv.slice(2)
const VALUE = "v".repeat(100_000)
const KEYS = Array.from({ length: 10 * Number(MEGABYTES) }, (_, i) => `key-${i}`)
const QUORATE = join(import.meta.dirname, "../../cli/main.ts")
const KV = join(import.meta.dirname, "../../apps/paxos/kv/cli/main.ts")
const STATE_BYTES_MAX = 2 ** 29
const OPTIONS = { timeout: 60_000 }
const PRINT_STATUS = `--import=data:text/javascript,${encodeURIComponent(`import fs from "node:fs"
  process.on("exit", () => console.error(fs.readFileSync("/proc/self/status", "utf8")))`)}`
/** Ends a node when this process dies, even by SIGKILL, because that closes the node's stdin. */
const EXIT_WITH_PARENT = `--import=data:text/javascript,${encodeURIComponent(
  'process.stdin.on("end", () => process.exit(1)).resume()'
)}`

const parsePeakMiB = (status: string): number =>
  Math.round(Number(/VmHWM:\s*(\d+)/.exec(status)![1]) / 1_024)

/** Runs a program to its end, and returns its peak memory. */
const run = async (...args: ReadonlyArray<string>): Promise<number> => {
  const child = spawn(process.execPath, [...process.execArgv, PRINT_STATUS, ...args])
  child.stdout.resume()
  const [stderr, [code]] = await Promise.all([text(child.stderr), once(child, "close")])
  if (code !== 0) throw new Error(`${args.join(" ")} failed: ${stderr}`)
  return parsePeakMiB(stderr)
}

const serve = async (...args: ReadonlyArray<string>): Promise<ChildProcess> => {
  const node = spawn(process.execPath, [...process.execArgv, EXIT_WITH_PARENT, ...args])
  process.prependListener("exit", () => node.kill("SIGKILL"))
  node.stderr.pipe(process.stderr)
  await once(node.stdout, "data")
  return node
}

const measure = async (command: string, { pid }: ChildProcess, ...args: ReadonlyArray<string>) => {
  const readPeak = () => parsePeakMiB(readFileSync(`/proc/${pid}/status`, "utf8"))
  // Resets the peak to the current size.
  writeFileSync(`/proc/${pid}/clear_refs`, "5")
  const before = readPeak()
  const cliMiB = await run(...args)
  console.log(JSON.stringify({ command, cliMiB, nodeAddedMiB: readPeak() - before }))
}

const directory = mkdtempSync(join("/var/tmp", "quorate-backup-"))
process.on("exit", () => rmSync(directory, { recursive: true, maxRetries: 3 }))
process.chdir(directory)
// Compiling TypeScript takes more memory than a backup, so each program runs once beforehand.
process.env["NODE_COMPILE_CACHE"] ??= join(directory, "cache")
for (const program of [QUORATE, KV]) await run(program, "--help")

const [address = ""] = await findFreeAddresses(1)
const group = { group: "kv", faults: "crash", f: 0, durable: true, stateBytesMax: STATE_BYTES_MAX }
const nodes = [{ id: 1, address, key: NodeGroup.createDataDir("data") }]
writeFileSync("group.json", JSON.stringify({ ...group, security: "plaintext", nodes }))
const kv = await serve(KV, "serve", "--id=1", "--data-dir=data", "--group=group.json")
const fill = Effect.forEach(KEYS, (key) => submit(put(key, VALUE), OPTIONS))
await Effect.runPromise(Effect.provide(fill, layer("group.json")))

await measure("backup", kv, QUORATE, "backup", "kv.backup", "--group=group.json")
const restore = ["recover", "--backup=kv.backup", "--out=new", "--address", address]
await measure("recover --backup", kv, QUORATE, ...restore)
process.exit()
