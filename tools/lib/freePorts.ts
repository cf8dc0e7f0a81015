/** Finds free loopback ports for nodes that run in other processes. */
import { createServer } from "node:net"

/**
 * The ports lie below the ephemeral range, so that no outgoing connection can occupy a port before
 * its node listens on it. Tests run in two processes that need hundreds of ports, so each process
 * has its own range of this size.
 */
const RANGE_SIZE = 11_000
const PORTS_FROM = 10_000 + RANGE_SIZE * (Number(process.env["VITEST_POOL_ID"] ?? 0) % 2)
const PORTS_UNTIL = PORTS_FROM + RANGE_SIZE
/**
 * The distance between the first ports of processes with consecutive IDs. If all processes started
 * at the same port, a client that outlived its own nodes could reconnect to another process's node.
 */
const PORTS_PER_PROCESS = 50
let nextPort = PORTS_FROM + ((PORTS_PER_PROCESS * process.pid) % RANGE_SIZE)

/** Returns ports that are currently free. The ports are not reserved. */
export const findFreePorts = async (
  count: number,
  host = "127.0.0.1"
): Promise<ReadonlyArray<number>> => {
  const ports: Array<number> = []
  while (ports.length < count) {
    const port = nextPort++
    if (nextPort === PORTS_UNTIL) nextPort = PORTS_FROM
    if (await isFree(port, host)) ports.push(port)
  }
  return ports
}

/** Returns loopback addresses whose ports were free a moment ago. */
export const findFreeAddresses = async (count: number): Promise<ReadonlyArray<string>> =>
  (await findFreePorts(count)).map((port) => `127.0.0.1:${port}`)

const isFree = (port: number, host: string): Promise<boolean> =>
  new Promise((resolve) => {
    const server = createServer()
    server.once("error", () => resolve(false))
    server.listen(port, host, () => server.close(() => resolve(true)))
  })
