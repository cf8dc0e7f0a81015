/** Finds free ports on loopback for nodes that other processes start. */
import { createServer } from "node:net"

/**
 * Ports below those that the system assigns, so that no connection takes a port before its node
 * listens there. Tests run in two processes, which need hundreds of ports: each has a half.
 */
const RANGE_SIZE = 11_000
const PORTS_FROM = 10_000 + RANGE_SIZE * (Number(process.env["VITEST_POOL_ID"] ?? 0) % 2)
const PORTS_UNTIL = PORTS_FROM + RANGE_SIZE
/**
 * Each process begins elsewhere, so that clients of other processes do not reconnect to the nodes
 * of this one.
 */
const PORTS_PER_PROCESS = 50
let nextPort = PORTS_FROM + ((PORTS_PER_PROCESS * process.pid) % RANGE_SIZE)

/** Returns ports that are free now. */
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
  new Promise((found) => {
    const server = createServer()
    server.once("error", () => found(false))
    server.listen(port, host, () => server.close(() => found(true)))
  })
