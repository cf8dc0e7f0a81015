/** Measures the failover of a replicated service under full load. Run with `--help` for usage. */
import { fork } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, rmSync } from "node:fs"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { replicated } from "quorate-replicated"
import { exitIfHelpRequested } from "../../tools/lib/options.ts"
import { findFreeAddresses } from "../harness/host/freePorts.ts"

exitIfHelpRequested(`Usage:
  node --conditions=quorate-source bench/workloads/serviceFailover.ts [SIGNAL] [INFLIGHT]

Send a signal to the leader of three loaded replicas, and print the longest latency afterward.

Arguments:
  SIGNAL    SIGKILL or SIGSTOP (default: SIGKILL)
  INFLIGHT  Calls in flight at each replica and at a remote client (default: 64)

Example:
  node --conditions=quorate-source bench/workloads/serviceFailover.ts SIGSTOP
`)

const [SIGNAL = "SIGKILL", INFLIGHT = 64] = process.argv.slice(2)
const PHASE_MS = 4_000

const counter = replicated({
  name: "counter",
  state: () => ({ count: 0 }),
  commands: {
    /** Only the leader executes commands, so the result identifies it. */
    add: (state, _: null) => {
      state.count++
      return process.pid
    }
  }
})

/** Calls `add` in a closed loop, and returns the longest latency after the warm-up. */
const runLoad = async (add: () => Promise<unknown>): Promise<number> => {
  const faultMs = performance.now() + PHASE_MS
  let longestMs = 0
  const work = async (): Promise<void> => {
    while (performance.now() < faultMs + PHASE_MS) {
      const startMs = performance.now()
      await add()
      if (performance.now() > faultMs) longestMs = Math.max(longestMs, performance.now() - startMs)
    }
  }
  await Promise.all(Array.from({ length: Number(INFLIGHT) }, work))
  return Math.round(longestMs)
}

const runReplica = async (): Promise<void> => {
  process.on("disconnect", () => process.exit())
  const node = await counter.start(JSON.parse(process.env["OPTIONS"]!))
  process.send!("ready")
  await once(process, "message")
  process.send!(await runLoad(() => node.commands.add(null)))
}

const main = async (): Promise<void> => {
  const directory = mkdtempSync(join("/var/tmp", "quorate-failover-"))
  const nodes = await findFreeAddresses(3)
  const replicas = nodes.map((_, i) => {
    const OPTIONS = JSON.stringify({ nodes, id: i + 1, dataDir: join(directory, `${i + 1}`) })
    return fork(import.meta.filename, process.argv.slice(2), { env: { ...process.env, OPTIONS } })
  })
  process.on("exit", () => {
    for (const replica of replicas) replica.kill("SIGKILL")
    rmSync(directory, { recursive: true, maxRetries: 3 })
  })
  await Promise.all(replicas.map((replica) => once(replica, "message")))
  const client = counter.connect({ nodes })
  let leader = await client.commands.add(null)
  const leaders = new Set([leader])
  for (const replica of replicas) replica.send("start")
  const remote = runLoad(async () => leaders.add((leader = await client.commands.add(null))))
  await sleep(PHASE_MS)
  process.kill(leader, SIGNAL)
  const survivors = replicas.filter(({ pid }) => pid !== leader)
  const localMs = await Promise.all(survivors.map((replica) => once(replica, "message")))
  console.log(
    `replicas: ${localMs.map(([ms]) => ms).join(" and ")} ms; remote client: ${await remote} ms`
  )
  console.log(`distinct leaders: ${leaders.size}`)
  process.exit()
}

await (process.send === undefined ? main() : runReplica())
