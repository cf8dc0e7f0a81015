/** A node shuts down promptly after a signal, even with open connections. */

import { connect } from "node:http2"
import { connect as connectSocket } from "node:net"
import { join } from "node:path"
import { assert, it, onTestFinished } from "vitest"
import { BYZANTINE } from "../../support/groupFiles.ts"
import { KV, ProcessGroup } from "../../support/processes/processGroup.ts"
import type { Program } from "../../support/processes/program.ts"
import { runSource } from "../../support/processes/program.ts"

/** Shutdown takes two seconds on an idle machine. */
const STOP_MS_MAX = 20_000

/** Opens an idle socket, and a session with an idle link and a request that never ends. */
const holdOn = async (port: number): Promise<void> => {
  const socket = connectSocket(port, "127.0.0.1")
  socket.on("error", () => {})
  const session = connect(`http://127.0.0.1:${port}`)
  session.on("error", () => {})
  const open = ["/quorate.v1.Peer/Link", "/rb.v1.ReliableBroadcast/Broadcast"].map((path, i) =>
    session.request({
      ":method": "POST",
      ":path": path,
      "content-type": i === 0 ? "application/connect+proto" : "application/proto"
    })
  )
  for (const stream of open) stream.on("error", () => {})
  onTestFinished(() => {
    socket.destroy()
    session.destroy()
  })
  await new Promise((resolve) => open[0]!.once("response", resolve))
}

/** Makes a node write log lines by sending it invalid HTTP and an invalid link frame. */
const disturb = async (port: number): Promise<void> => {
  const socket = connectSocket(port, "127.0.0.1", () => socket.write("GET / HTTP/?\r\n\r\n"))
  socket.on("error", () => {}).resume()
  await new Promise((resolve) => socket.once("close", resolve))
  const session = connect(`http://127.0.0.1:${port}`)
  session.on("error", () => {})
  const link = session.request({
    ":method": "POST",
    ":path": "/quorate.v1.Peer/Link",
    "content-type": "application/connect+proto"
  })
  link.on("error", () => {}).resume()
  link.write("no frame of a link")
  await new Promise((resolve) => link.once("close", resolve))
  session.destroy()
}

const stopped = async ({ child, ended }: Program, signal: NodeJS.Signals) => {
  const startMs = performance.now()
  child.kill(signal)
  const end = await ended
  assert.isBelow(performance.now() - startMs, STOP_MS_MAX)
  assert.strictEqual(end.signal, null)
  return end
}

it("a node exits cleanly on SIGTERM despite open connections and closed output", async () => {
  const group = await ProcessGroup.make(BYZANTINE)
  const nodes = [1, 2].map((id) => group.run(id))
  await Promise.all(nodes.map(({ started }) => started))
  // Simulate a log collector that exits, so that nothing reads the node's output.
  for (const output of [nodes[0]!.child.stdout!, nodes[0]!.child.stderr!]) output.destroy()
  const died = nodes[0]!.ended.then(() => assert.fail("the node died of its output"))
  await Promise.race([disturb(group.port(1)!).then(() => holdOn(group.port(1)!)), died])
  const { code, stdout, stderr } = await stopped(nodes[0]!, "SIGTERM")
  assert.strictEqual(code, 0)
  assert.strictEqual(stderr, "")
  assert.include(
    stdout.split("\n")[0],
    `node 1: group demo, address 127.0.0.1:${group.port(1)}, store none`
  )
})

it("a node exits with code 130 on SIGINT and releases its data directory", async () => {
  const { folder } = await ProcessGroup.make({ durable: true })
  const args = ["serve", "--group", "group.json", "--id", "2", "--data-dir", "data-2"]
  const first = runSource(KV, args, { cwd: folder })
  assert.include(await first.started, `store ${join(folder, "data-2")} (created)`)
  assert.strictEqual((await stopped(first, "SIGINT")).code, 130)
  const second = runSource(KV, args, { cwd: folder })
  assert.match(await second.started, /store \S+data-2$/)
  assert.strictEqual((await stopped(second, "SIGTERM")).code, 0)
})

it("a process exits on its own after closing its node and its client", async () => {
  const { folder } = await ProcessGroup.make({ ...BYZANTINE, size: 1, f: 0 })
  const program = runSource("test/support/programs/startAndStop.ts", [], { cwd: folder })
  const { code, stdout, stderr } = await program.ended
  assert.strictEqual(code, 0, stderr)
  assert.strictEqual(stdout.split("\n")[2], "a")
})
