/** Emulates a wide-area network with proxies that delay the data of each connection. */
import { once } from "node:events"
import { type AddressInfo, createServer, type Server, type Socket } from "node:net"
import { dialSocket } from "../../../src/platform-node/http2/dialer.ts"
import {
  makeUplinks,
  type Sites,
  type Uplinks,
  WanPath
} from "../../../src/testing/simulator/network/sites.ts"

/** One direction of a connection, by the indexes of its sites. Only a node has an uplink. */
export interface Direction {
  readonly from: number
  readonly to: number
  readonly node?: number | undefined
}

/** A proxy delays only the directions whose sender, and therefore uplink, is on its own host. */
export interface Route {
  readonly sites: Sites
  /** The address on which to listen, without a port. */
  readonly host: string
  readonly target: string
  readonly outbound?: Direction | undefined
  readonly inbound?: Direction | undefined
}

export class WanEmulator {
  private readonly servers: Array<Server> = []
  private uplinks: Uplinks | undefined

  /** Returns the proxy's port. */
  async openProxy({ sites, host, target, outbound, inbound }: Route): Promise<number> {
    const uplinks = (this.uplinks ??= makeUplinks(sites))
    const makePath = (it: Direction | undefined) =>
      it && new WanPath(sites, it.from, it.to, it.node === undefined ? undefined : uplinks(it.node))
    const server = createServer({ noDelay: true }, (near) => {
      const far = dialSocket(target)
      pipe(near, far, makePath(outbound))
      pipe(far, near, makePath(inbound))
    })
    this.servers.push(server)
    await once(server.listen(0, host), "listening")
    return (server.address() as AddressInfo).port
  }

  close(): void {
    for (const server of this.servers.splice(0)) server.close()
    this.uplinks = undefined
  }
}

const random = (below: number): number => Math.floor(Math.random() * below)

/** The data that a direction may hold. Beyond it, the sender waits, as for a full TCP window. */
const DELAYED_BYTES_MAX = 64 * 2 ** 20

const pipe = (from: Socket, to: Socket, path: WanPath | undefined): void => {
  from.on("error", () => {})
  if (path === undefined) {
    from.on("close", () => to.destroySoon()).pipe(to)
    return
  }
  const waiting: Array<() => void> = []
  let delayedBytes = 0
  // Timers with different delays may fire out of order. To keep the stream in order, each timer
  // runs the oldest queued action rather than its own.
  const later = (bytes: number, run: () => void) => {
    const nowMs = performance.now()
    waiting.push(run)
    setTimeout(() => waiting.shift()!(), path.send(bytes, nowMs, random) - nowMs)
  }
  from.on("data", (bytes) => {
    if ((delayedBytes += bytes.length) > DELAYED_BYTES_MAX) from.pause()
    later(bytes.length, () =>
      to.write(bytes, () => (delayedBytes -= bytes.length) <= DELAYED_BYTES_MAX && from.resume())
    )
  })
  from.on("close", () => later(0, () => to.destroySoon()))
}
