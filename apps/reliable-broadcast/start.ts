/** Starts the nodes in group.json, runs the client, and then stops the nodes. */
import { fork } from "node:child_process"
import { once } from "node:events"
import group from "./group.json" with { type: "json" }

const options = { cwd: import.meta.dirname }
const nodes = group.nodes.map(({ id }) =>
  fork("server.ts", [`${id}`], { ...options, silent: true })
)
process.once("exit", () => nodes.forEach((node) => node.kill()))
for (const node of nodes) {
  node.stdout!.pipe(process.stdout)
  node.stderr!.pipe(process.stderr)
  // A node exits early if, for example, its port is already in use.
  node.once("exit", () => process.exit(1))
}

// A node prints its first line once it is listening.
await Promise.all(
  nodes.map((node) => Promise.race([once(node.stdout!, "data"), once(node.stderr!, "data")]))
)
const [code] = await once(fork("client.ts", options), "exit")
process.exit(code ?? 1)
