/** Emulates a WAN by routing the connections between sites through proxies that delay data. */
import { once } from "node:events"
import { readFileSync } from "node:fs"
import { type AddressInfo, connect, createServer, type Socket } from "node:net"
import type { Sites } from "#internal/testing"
import { checkSites, findSiteIndex, getNodeSite, type Uplinks, WanPath } from "#internal/testing"
import type { Settings } from "./types.ts"

/** @throws if the file is invalid or does not contain the client's site */
export const readSites = (file: string, client?: string) => {
  const sites = JSON.parse(readFileSync(file, "utf8")) as Sites
  try {
    checkSites(sites)
    return { ...sites, client: findSiteIndex(sites, client) }
  } catch (error) {
    throw new Error(`${file}: ${(error as Error).message}`)
  }
}

/**
 * Returns the addresses that a process must dial to reach the nodes, opening proxies as needed.
 *
 * @param from the ID of the dialing node, or 0 for the client
 * @param uplinks the uplinks that all proxies of the cluster share
 */
export const routeAddresses = async (
  { sites }: Pick<Settings, "sites">,
  addresses: ReadonlyArray<string>,
  from: number,
  uplinks: Uplinks
): Promise<ReadonlyArray<string>> => {
  if (sites === undefined) return addresses
  const near = from === 0 ? sites.client : getNodeSite(sites, from)
  return Promise.all(
    addresses.map((address, i) => {
      const to = i + 1
      const far = getNodeSite(sites, to)
      const isLocal = sites.roundTripMs[near]![far] === 0 && sites.nodeMbitPerSec === undefined
      if (from === to || isLocal) return address
      return openDelayProxy(
        address,
        () => new WanPath(sites, near, far, from === 0 ? undefined : uplinks(from)),
        () => new WanPath(sites, far, near, uplinks(to))
      )
    })
  )
}

/** Opens a proxy to `address` with two paths per connection. It runs until the process exits. */
const openDelayProxy = async (
  address: string,
  makeOutbound: () => WanPath,
  makeInbound: () => WanPath
) => {
  const [host, port] = address.split(":")
  const server = createServer((from) => {
    const to = connect({ host: host!, port: Number(port), noDelay: true })
    pipeWithDelay(from, to, makeOutbound())
    pipeWithDelay(to, from, makeInbound())
  })
  server.listen(0, "127.0.0.1").unref()
  await once(server, "listening")
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

const random = (below: number): number => Math.floor(Math.random() * below)

const pipeWithDelay = (from: Socket, to: Socket, path: WanPath): void => {
  const waiting: Array<() => void> = []
  // Timers with different delays may fire out of order. To keep the stream in order, each timer
  // runs the oldest queued action rather than its own.
  const later = (bytes: number, run: () => void) => {
    const nowMs = performance.now()
    waiting.push(run)
    setTimeout(() => waiting.shift()!(), path.send(bytes, nowMs, random) - nowMs)
  }
  from.setNoDelay(true)
  from.on("data", (bytes) => later(bytes.length, () => to.writable && to.write(bytes)))
  from.on("close", () => later(0, () => to.destroy()))
  from.on("error", () => {})
}
