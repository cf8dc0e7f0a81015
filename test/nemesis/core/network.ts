/**
 * Places a fault proxy on every route, which is the path from one process to a node that it dials.
 * Each route can therefore fail independently of the others.
 */

import { findFreeAddresses } from "../../../bench/harness/host/freePorts.ts"
import { FaultProxy } from "../../../tools/lib/faultProxy.ts"
import type { Run } from "./run.ts"

const PRELOAD = new URL("./preload.ts", import.meta.url).href

interface Route {
  /** The ID of the dialing node, or 0 for clients. */
  readonly from: number
  readonly to: number
  readonly proxy: FaultProxy
  /** The current delay of each direction. A change also applies to open connections. */
  readonly faults: Record<"up" | "down", { delayMs: number }>
}

const parsePort = (address: string): number => Number(address.split(":")[1])

export class Network {
  /** The addresses at which nodes 1, 2, 3 and so on listen. */
  readonly addresses: ReadonlyArray<string>
  readonly routes: ReadonlyArray<Route>

  private constructor(addresses: ReadonlyArray<string>, routes: ReadonlyArray<Route>) {
    this.addresses = addresses
    this.routes = routes
  }

  /** @param nodes the number of nodes, including nodes that join later */
  static async open(run: Run, nodes: number): Promise<Network> {
    const addresses = await findFreeAddresses(nodes)
    const ids = Array.from({ length: nodes + 1 }, (_, id) => id)
    const pairs = ids.flatMap((from) =>
      ids.filter((to) => to !== 0 && to !== from).map((to) => ({ from, to }))
    )
    const routes = pairs.map(async ({ from, to }) => {
      const faults = { up: { delayMs: 0 }, down: { delayMs: 0 } }
      const proxy = await FaultProxy.open({ target: addresses[to - 1]!, draw: () => faults })
      run.defer(() => proxy.close())
      return { from, to, proxy, faults }
    })
    return new Network(addresses, await Promise.all(routes))
  }

  /** Returns the routes from and to a node. */
  routesOf(id: number): ReadonlyArray<Route> {
    return this.routes.filter(({ from, to }) => from === id || to === id)
  }

  /** Returns the proxy address through which clients in this process reach a node. */
  clientAddressOf(id: number): string {
    return this.routes.find(({ from, to }) => from === 0 && to === id)!.proxy.address
  }

  /** Returns the environment variables that send a process's connections through its proxies. */
  envOf(id: number): { readonly NODE_OPTIONS: string; readonly NEMESIS_ROUTES: string } {
    const ports = this.routes
      .filter(({ from }) => from === id)
      .map(({ to, proxy }) => [this.addresses[to - 1]!, proxy.address].map(parsePort))
    return {
      NODE_OPTIONS: `${process.env["NODE_OPTIONS"] ?? ""} --import=${PRELOAD}`,
      NEMESIS_ROUTES: JSON.stringify(Object.fromEntries(ports))
    }
  }

  /**
   * Delays the bytes that one node sends to another. Either node may have dialed the connection, so
   * this affects one direction of each of the two routes between them.
   */
  delay(sender: number, receiver: number, delayMs: number): void {
    for (const { from, to, faults } of this.routes) {
      if (from === sender && to === receiver) faults.up.delayMs = delayMs
      if (from === receiver && to === sender) faults.down.delayMs = delayMs
    }
  }
}
