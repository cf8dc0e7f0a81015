/** Runs a cluster on this machine. Usage: npm start [-- --pbft] */
import { fork, spawn } from "node:child_process"

const isPbft = process.argv.includes("--pbft")
const ids = isPbft ? [1, 2, 3, 4] : [1, 2, 3]
const env = { ...process.env, QUORATE_NODES: ids.map((id) => `127.0.0.1:${7100 + id}`).join(",") }

for (const id of ids) {
  const node = fork("server.ts", process.argv.slice(2), {
    env: {
      ...env,
      QUORATE_ID: `${id}`,
      QUORATE_DATA_DIR: `data-${isPbft ? "pbft" : "paxos"}-${id}`,
      PORT: `${8000 + id}`,
      GRPC_PORT: `${9000 + id}`
    }
  })
  process.once("exit", () => node.kill())
  console.log(`started node ${id}; to crash it, run: kill -9 ${node.pid}`)
}
process.once("SIGTERM", () => process.exit())

// This has no effect on a cluster that already exists.
spawn("quorate bootstrap", { env, shell: true, stdio: "inherit" })
