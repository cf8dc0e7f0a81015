/**
 * Finds loopback ports for nodes that run in other processes.
 *
 * A port that is free now may belong to another test's node that is starting or restarting. Each
 * process therefore hands out ports only from blocks that it has locked, by listening on the first
 * port of the block. The operating system releases these locks when the process exits.
 */
import { once } from "node:events"
import { createServer, type Server } from "node:net"

/** The ports lie below the ephemeral range, so that no outgoing connection can occupy one. */
const FIRST_PORT = 10_000
const BLOCKS = 440
const PORTS_PER_BLOCK = 50

/** Returns `undefined` if the port is in use. */
const listen = (port: number): Promise<Server | undefined> =>
  new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy())
    server.once("error", () => resolve(undefined))
    server.listen(port, "127.0.0.1", () => resolve(server))
  })

async function* reservePorts(): AsyncGenerator<number, never> {
  for (let i = 0; i < BLOCKS; i++) {
    // Processes start at different blocks, so that a client that outlives its own nodes is unlikely
    // to reconnect to the nodes of the next process.
    const first = FIRST_PORT + PORTS_PER_BLOCK * ((process.pid + i) % BLOCKS)
    if ((await listen(first))?.unref() === undefined) continue
    for (let port = first + 1; port < first + PORTS_PER_BLOCK; port++) {
      const probe = await listen(port)
      if (probe === undefined) continue
      await once(probe.close(), "close")
      yield port
    }
  }
  throw new Error(`no free ports: all ${BLOCKS} blocks from port ${FIRST_PORT} are in use`)
}

const reserved = reservePorts()

/**
 * Returns free ports that no other call returns, in any process, until this process exits. They are
 * not always in ascending order.
 */
export const findFreePorts = (count: number): Promise<ReadonlyArray<number>> =>
  Promise.all(Array.from({ length: count }, async () => (await reserved.next()).value))

/** Like {@link findFreePorts}, but returns loopback addresses. */
export const findFreeAddresses = async (count: number): Promise<ReadonlyArray<string>> =>
  (await findFreePorts(count)).map((port) => `127.0.0.1:${port}`)
