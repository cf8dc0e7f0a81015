/** Measures the peak memory of backups and exports on Linux. Run with `--help` for usage. */
import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { text } from "node:stream/consumers"
import { Effect } from "effect"
import { NodeGroup } from "quorate/platform-node"
import { replicated, Table } from "quorate-replicated"
import { submit } from "../../apps/paxos/kv/client.ts"
import { put } from "../../apps/paxos/kv/commands.ts"
import { layer } from "../../apps/paxos/kv/layer.ts"
import { makeClient } from "../../apps/pbft/client.ts"
import { Pbft } from "../../apps/pbft/protocol.ts"
import { store } from "../../apps/pbft/store.ts"
import { exitIfHelpRequested } from "../../tools/lib/options.ts"
import { findFreeAddresses } from "../harness/host/freePorts.ts"

exitIfHelpRequested(`Usage:
  node --conditions=quorate-source bench/workloads/backupMemory.ts [MEGABYTES]

Run each backup and export command against a single node. Print one line of JSON per command, with
the command's peak resident memory and the increase in the node's resident memory.

Arguments:
  MEGABYTES  The size of the state (default: 50)

Example:
  node --conditions=quorate-source bench/workloads/backupMemory.ts 200
`)

const [MEGABYTES = "50", REPLICA_OPTIONS] = process.argv.slice(2)
const VALUE = "v".repeat(100_000)
const KEYS = Array.from({ length: 10 * Number(MEGABYTES) }, (_, i) => `key-${i}`)
const SERVICE = join(import.meta.dirname, "../../packages/quorate-replicated/src/cli/main.ts")
const QUORATE = join(import.meta.dirname, "../../cli/main.ts")
const KV = join(import.meta.dirname, "../../apps/paxos/kv/cli/main.ts")
const PBFT = join(import.meta.dirname, "../../apps/pbft/cli/main.ts")
const STATE_BYTES_MAX = 2 ** 29
const OPTIONS = { timeout: 60_000 }
const PRINT_STATUS = `--import=data:text/javascript,${encodeURIComponent(`import fs from "node:fs"
  process.on("exit", () => console.error(fs.readFileSync("/proc/self/status", "utf8")))`)}`
/** Ends a node when this process dies, even by SIGKILL, because that closes the node's stdin. */
const EXIT_WITH_PARENT = `--import=data:text/javascript,${encodeURIComponent(
  'process.stdin.on("end", () => process.exit(1)).resume()'
)}`

const runReplica = async (options: string): Promise<void> => {
  const node = await replicated({
    name: "papers",
    state: () => ({ papers: new Table<string>() }),
    commands: { add: ({ papers }, key: string) => void papers.set(key, VALUE) }
  }).start(JSON.parse(options))
  for (const key of KEYS) await node.commands.add(key, { timeoutMs: 60_000 })
  console.log("ready")
}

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

/** Compiling TypeScript takes more memory than a backup, so each program runs once beforehand. */
const fillCompileCache = (program: string) => run(program, "--help")

const writeGroup = (faults: string, address: string): string => {
  const file = `${faults}.json`
  const group = { group: "papers", faults, f: 0, durable: true, stateBytesMax: STATE_BYTES_MAX }
  writeFileSync(file, JSON.stringify({ ...group, nodes: [{ id: 1, address }] }))
  return file
}

const measureService = async (address: string): Promise<void> => {
  const options = { id: 1, nodes: address, dataDir: "replica", stateBytesMax: STATE_BYTES_MAX }
  const [replica] = await Promise.all([
    serve(import.meta.filename, MEGABYTES, JSON.stringify(options)),
    fillCompileCache(SERVICE)
  ])
  await measure("backup", replica, SERVICE, "backup", address, "service.backup")
  for (const flag of ["--jsonl", "--json", "--csv", "--all"])
    await measure(`state ${flag}`, replica, SERVICE, "state", address, "papers", flag)
  replica.kill("SIGKILL")
}

const measureKv = async (address: string): Promise<void> => {
  await fillCompileCache(KV)
  const group = writeGroup("crash", address)
  NodeGroup.createDataDir("kv")
  const kv = await serve(KV, ..."serve --id 1 --data-dir kv --group".split(" "), group)
  const fill = Effect.forEach(KEYS, (key) => submit(put(key, VALUE), OPTIONS))
  await Effect.runPromise(Effect.provide(fill, layer(group)))
  await measure("kv backup", kv, KV, "backup", "kv.backup", "--group", group)
  kv.kill("SIGKILL")
}

const measurePbft = async (address: string): Promise<void> => {
  await fillCompileCache(PBFT)
  await run(QUORATE, "keygen", "--from", writeGroup("byzantine", address), "--out", "keys")
  const [group, key] = ["keys/group.json", "keys/data-1/key.pem"] as const
  const flags = ["--group", group, "--key", key]
  const serveStore = "serve --app store --id 1 --data-dir keys/data-1".split(" ")
  const pbft = await serve(PBFT, ...serveStore, ...flags)
  await Effect.forEach(KEYS, (key) =>
    makeClient(store, OPTIONS).submit({ operation: { case: "put", value: { key, value: VALUE } } })
  ).pipe(
    Effect.provide(Pbft.layer),
    Effect.provide(NodeGroup.layerFile(group, { key })),
    Effect.runPromise
  )
  await measure("pbft backup", pbft, PBFT, "backup", "--file", "pbft.backup", ...flags)
  await run(QUORATE, "keygen", "--from", "byzantine.json", "--out", "new")
  const recover = "recover --backup pbft.backup --group new/group.json --id 1 --out new/data-1"
  await measure("recover --backup", pbft, QUORATE, ...recover.split(" "))
  pbft.kill("SIGKILL")
}

const main = async (): Promise<void> => {
  const directory = mkdtempSync(join("/var/tmp", "quorate-backup-"))
  process.on("exit", () => rmSync(directory, { recursive: true, maxRetries: 3 }))
  process.chdir(directory)
  process.env["NODE_COMPILE_CACHE"] ??= join(directory, "cache")
  const [first, second, third] = (await findFreeAddresses(3)) as [string, string, string]
  // Memory is measured per process, so the three programs can run at the same time.
  await Promise.all([measureService(first), measureKv(second), measurePbft(third)])
  process.exit()
}

await (REPLICA_OPTIONS === undefined ? main() : runReplica(REPLICA_OPTIONS))
