/** A proxy stands between every two processes of the nemesis, so that each way can fail alone. */
import { FaultProxy } from "../../lib/faultProxy.ts"

interface Route {
  /** A node's id; 0: the clients. */
  readonly from: number
  readonly to: number
  readonly proxy: FaultProxy
  /** The current delay of each direction. A change also applies to open connections. */
  readonly faults: Record<"up" | "down", { delayMs: number }>
}

const parsePort = (address: string): number => Number(address.split(":")[1])

export class Network {
  readonly addresses: ReadonlyArray<string>
  readonly ways: ReadonlyArray<Route>

  private constructor(addresses: ReadonlyArray<string>, ways: ReadonlyArray<Route>) {
    this.addresses = addresses
    this.ways = ways
  }

  /** @param addresses those of nodes 1, 2, 3 …, also of those that join later */
  static async open(addresses: ReadonlyArray<string>, seed: number): Promise<Network> {
    const ids = Array.from({ length: addresses.length + 1 }, (_, id) => id)
    const pairs = ids.flatMap((from) =>
      ids.filter((to) => to !== 0 && to !== from).map((to) => ({ from, to }))
    )
    const ways = pairs.map(async ({ from, to }, i) => {
      const target = addresses[to - 1]!
      const faults = { up: { delayMs: 0 }, down: { delayMs: 0 } }
      const proxy = await FaultProxy.open({ target, seed: seed * 1_000 + i, draw: () => faults })
      return { from, to, proxy, faults }
    })
    return new Network(addresses, await Promise.all(ways))
  }

  /** The proxy's address by which the clients reach a node. */
  addressOf(id: number): string {
    return this.ways.find(({ from, to }) => from === 0 && to === id)!.proxy.address
  }

  /** The ports of a node's proxies, by the port of the node to which each leads. */
  routesOf(id: number): { readonly [port: number]: number } {
    const ways = this.ways.filter(({ from }) => from === id)
    return Object.fromEntries(
      ways.map(({ to, proxy }) => [parsePort(this.addresses[to - 1]!), parsePort(proxy.address)])
    )
  }

  /** Delays the bytes that one node sends to another, whichever of the two has dialed. */
  delay(sender: number, receiver: number, delayMs: number): void {
    for (const { from, to, faults } of this.ways) {
      if (from === sender && to === receiver) faults.up.delayMs = delayMs
      if (from === receiver && to === sender) faults.down.delayMs = delayMs
    }
  }

  async close(): Promise<void> {
    await Promise.all(this.ways.map(({ proxy }) => proxy.close()))
  }
}
