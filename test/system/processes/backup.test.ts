/** Backs up and restores large clusters. test/integration/backup.test.ts covers the errors. */
import { once } from "node:events"
import { readFileSync, writeFileSync } from "node:fs"
import { createServer } from "node:net"
import { Table } from "quorate"
import { expect, it, onTestFinished } from "vitest"
import { store as kvStore } from "../../../apps/paxos/kv/store.ts"
import { store as pbftStore } from "../../../apps/pbft/store.ts"
import { openBackup } from "../../../src/platform-node/Backup.ts"
import { formatClientKey } from "../../../src/platform-node/cluster/sharedSecret.ts"
import { encodeState } from "../../../src/state/stateCodec.ts"
import { eventually } from "../../support/eventually.ts"
import { PaxosCluster } from "../../support/processes/paxosCluster.ts"
import { KV } from "../../support/processes/processGroup.ts"
import {
  findFreePorts,
  getProgramArgs,
  makeTempDir,
  Program,
  runSource
} from "../../support/processes/program.ts"
import { SECRET } from "../../support/sockets/cluster.ts"
import { writeBackup } from "../../support/storage/backupFile.ts"

const QUORATE = "cli/main.ts"
const ITEMS = 1_000
const VALUE_BYTES = 100_000
/** A command needs 100 MiB with an empty state, and up to 240 if garbage collection is late. */
const COMMAND_MIB_MAX = 300
/** A copy of the state in a node would take 95 MiB. */
const NODE_ADDED_MIB_MAX = 90

const STATUS_INTERVAL_MS = 2_000

const CASES = [
  {
    title: "Multi-Paxos",
    size: 3,
    header: { service: "paxos.v1.Paxos", name: "kv", faults: "crash" },
    stateMachine: kvStore,
    toItem: (value: string): unknown => ({ value, revision: 1 }),
    program: KV,
    serve: ["serve"],
    serveFirst: ["serve"]
  },
  {
    title: "PBFT, whose primary forges its chunks",
    size: 4,
    header: { service: "pbft.v1.Pbft", name: "store", faults: "byzantine" },
    stateMachine: pbftStore,
    toItem: (value: string): unknown => value,
    program: "apps/pbft/cli/main.ts",
    serve: ["serve", "--app=store"],
    serveFirst: ["attack", "--strategy=forge", "--app=store"]
  }
] as const

/**
 * Makes a program print its peak memory usage in MiB when it exits. It reads `VmHWM`, because on
 * Linux a child's `maxRSS` starts at its parent's memory usage.
 */
const REPORT_MEMORY = `--import=data:text/javascript,${encodeURIComponent(
  `import { readFileSync } from "node:fs"
  const readPeakKib = () => /VmHWM:\\s*(\\d+)/.exec(readFileSync("/proc/self/status", "utf8"))[1]
  process.on("exit", () => console.error(readPeakKib() / 1024))`
)}`

const readPeakMib = ({ pid }: Program): number =>
  Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))![1]) / 1_024

/** Resets a process's peak memory usage to its current usage, and returns that. */
const resetPeakMib = (program: Program): number => {
  writeFileSync(`/proc/${program.pid}/clear_refs`, "5")
  return readPeakMib(program)
}

it.for(CASES)("restores and backs up 100 MB in bounded memory on $title", async (setup) => {
  const { size, header, stateMachine, toItem, program, serve, serveFirst } = setup
  const folder = makeTempDir()
  const addresses = (await findFreePorts(size)).map((port) => `127.0.0.1:${port}`)
  const env = { QUORATE_NODES: addresses.join(), QUORATE_SECRET: SECRET }
  const quorate = async (...args: ReadonlyArray<string>): Promise<void> => {
    const command = [REPORT_MEMORY, ...getProgramArgs(QUORATE), ...args]
    const { code, stderr } = await new Program(process.execPath, command, { env }).ended
    expect(code, stderr).toBe(0)
    expect(Number(stderr.trim().split("\n").at(-1)), args[0]).toBeLessThan(COMMAND_MIB_MAX)
  }

  // Writing the state through the nodes would take several times as long as the rest of the test.
  const items = new Table<unknown>()
  for (let i = 0; i < ITEMS; i++) items.set(`${i}`, toItem("".padEnd(VALUE_BYTES, `${i} `)))
  const [first, second] = [`${folder}/first`, `${folder}/second`]
  const state = { ...stateMachine.spec.initial(), items, bytes: ITEMS * VALUE_BYTES }
  writeBackup(first, state, header)
  await quorate(
    "recover",
    "--backup",
    first,
    "--address",
    addresses.join(),
    "--out",
    `${folder}/new`
  )
  const nodes = addresses.map((_, i) => {
    const own = { QUORATE_ID: `${i + 1}`, QUORATE_DATA_DIR: `${folder}/new/data-${i + 1}` }
    return runSource(program, i === 0 ? serveFirst : serve, { env: { ...env, ...own } })
  })
  // A node that is still loading its state would count that memory toward the backup.
  await eventually(() => quorate("status"), STATUS_INTERVAL_MS)

  const client = { ...env, QUORATE_SECRET: "", QUORATE_CLIENT_KEY: formatClientKey(SECRET) }
  const denied = await runSource(QUORATE, ["backup", second], { env: client }).ended
  expect(denied.stderr).toContain("only operators may back up the state")

  const beforeMib = nodes.map(resetPeakMib)
  await quorate("backup", second)
  // A copy would appear in every node, whereas a late garbage collection affects single nodes.
  const addedMib = nodes.map((node, i) => readPeakMib(node) - beforeMib[i]!).sort((a, b) => a - b)
  expect(addedMib[size >> 1], `the median of ${addedMib}`).toBeLessThan(NODE_ADDED_MIB_MAX)
  const saved = Buffer.concat([...openBackup(second).readState()])
  expect(saved.includes(Buffer.from(encodeState(items)))).toBe(true)
})

it("quorate backup fails if SIGTERM interrupts it", async () => {
  const { addresses, groupFile } = await PaxosCluster.make()
  const unresponsive = createServer((socket) => socket.on("error", () => {}).resume())
  unresponsive.listen(Number(addresses[0]!.split(":").at(-1)), "127.0.0.1")
  onTestFinished(() => void unresponsive.close())
  const backup = runSource(QUORATE, ["backup", "-", "--group", groupFile])
  await once(unresponsive, "connection")
  expect(await backup.stop("SIGTERM")).toMatchObject({ code: 143, stdout: "" })
})

it("the benchmark of a backup's memory usage measures both commands", async () => {
  const { code, stdout, stderr } = await runSource("bench/workloads/backupMemory.ts", ["1"]).ended
  expect(code, stderr).toBe(0)
  expect(stdout.match(/"cliMiB":\d+/g)).toHaveLength(2)
})
