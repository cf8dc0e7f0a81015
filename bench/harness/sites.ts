/** Nodes and clients at several sites: what they send to each other arrives later. */
import { once } from "node:events"
import { readFileSync } from "node:fs"
import { type AddressInfo, connect, createServer, type Socket } from "node:net"
import type { Sites } from "quorate/testing"
import { checkSites, findSiteIndex, getNodeSite, WanPath } from "#internal/testing"
import type { Settings } from "./types.ts"

/** @throws if the file is wrong, or has no such site for the client */
export const readSites = (file: string, client?: string) => {
  const sites = JSON.parse(readFileSync(file, "utf8")) as Sites
  try {
    checkSites(sites)
    return { ...sites, client: findSiteIndex(sites, client) }
  } catch (error) {
    throw new Error(`${file}: ${(error as Error).message}`)
  }
}

/** Returns the addresses at which a process reaches the nodes; 0 is the client. */
export const routeAddresses = async (
  { sites }: Pick<Settings, "sites">,
  addresses: ReadonlyArray<string>,
  from: number
): Promise<ReadonlyArray<string>> => {
  if (sites === undefined) return addresses
  const near = from === 0 ? sites.client : getNodeSite(sites, from)
  return Promise.all(
    addresses.map((address, i) => {
      const far = getNodeSite(sites, i + 1)
      const isDirect = from === i + 1 || sites.roundTripMs[near]![far] === 0
      return isDirect ? address : openDelayProxy(address, sites, near, far)
    })
  )
}

/** Opens an address at one site that leads to one at another. It ends with the process. */
const openDelayProxy = async (address: string, sites: Sites, near: number, far: number) => {
  const [host, port] = address.split(":")
  const server = createServer((from) => {
    const to = connect({ host: host!, port: Number(port), noDelay: true })
    pipeWithDelay(from, to, new WanPath(sites, near, far))
    pipeWithDelay(to, from, new WanPath(sites, far, near))
  })
  server.listen(0, "127.0.0.1").unref()
  await once(server, "listening")
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

const random = (below: number): number => Math.floor(Math.random() * below)

const pipeWithDelay = (from: Socket, to: Socket, path: WanPath): void => {
  const waiting: Array<() => void> = []
  // Timers of different lengths may fire in another order, so each runs what has waited longest.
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
