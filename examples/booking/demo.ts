/** Starts three replicas on this machine, and restarts any replica that exits. */
import { fork } from "node:child_process"
import { setTimeout as sleep } from "node:timers/promises"
import { fileURLToPath } from "node:url"

const IDS = [1, 2, 3]
const QUORATE_NODES = IDS.map((self) => `127.0.0.1:710${self}`).join(",")

const keepRunning = async (self: number): Promise<void> => {
  for (;;) {
    const QUORATE_DATA_DIR = fileURLToPath(new URL(`data-${self}`, import.meta.url))
    const own = { QUORATE_DATA_DIR, QUORATE_ID: `${self}`, PORT: `800${self}` }
    const env = { ...process.env, QUORATE_NODES, ...own }
    const replica = fork(fileURLToPath(new URL("server.ts", import.meta.url)), { env })
    console.log(`started replica ${self}; to crash it, run: kill -9 ${replica.pid}`)
    const kill = () => void replica.kill()
    process.once("exit", kill)
    await new Promise((resolve) => replica.once("exit", resolve))
    process.off("exit", kill)
    await sleep(3_000)
  }
}
process.once("SIGTERM", () => process.exit())
await Promise.all(IDS.map(keepRunning))
