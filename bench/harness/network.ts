/** The addresses of one run's nodes, and the routes to them. */
import { isIPv6 } from "node:net"
import { splitHostPort } from "../../src/platform-node/http2/http2Sessions.ts"
import {
  findSiteIndex,
  getNodeSite,
  type Sites
} from "../../src/testing/simulator/network/sites.ts"
import type { Connection } from "./connection.ts"
import type { Point } from "./experiment.ts"
import type { Route } from "./host/wan.ts"

const joinHostPort = (host: string, port: number): string =>
  `${isIPv6(host) ? `[${host}]` : host}:${port}`

export interface NodeEndpoint {
  readonly id: number
  readonly connection: Connection
  readonly address: string
  readonly peerAddress: string
  readonly listen: string
  readonly peerListen: string
}

/** Assigns the nodes to the machines in turn, with two ports each. */
export const placeNodes = async (
  connections: ReadonlyArray<Connection>,
  nodes: number
): Promise<ReadonlyArray<NodeEndpoint>> => {
  const machines = await Promise.all(
    connections.map(async (connection) => ({
      connection,
      ports: await connection.call("reserve", 2 * Math.ceil(nodes / connections.length)),
      listenHost: await connection.call("findListenHost", connection.machine.address)
    }))
  )
  return Array.from({ length: nodes }, (_, i) => {
    const { connection, ports, listenHost } = machines[i % machines.length]!
    const [port, peerPort] = ports.splice(0, 2) as [number, number]
    return {
      id: i + 1,
      connection,
      address: joinHostPort(connection.machine.address, port),
      peerAddress: joinHostPort(connection.machine.address, peerPort),
      listen: joinHostPort(listenHost, port),
      peerListen: joinHostPort(listenHost, peerPort)
    }
  })
}

/** A node, or a load generator if it has no ID. */
export interface Dialer {
  readonly id?: number
  readonly connection: Connection
}

/** Returns the address at which a process reaches a node, which is a proxy's between sites. */
export const openRoute = async (
  sites: Sites | undefined,
  { site }: Point,
  { id, connection: near }: Dialer,
  node: NodeEndpoint
): Promise<string> => {
  if (sites === undefined || id === node.id) return node.address
  const from = id === undefined ? findSiteIndex(sites, site) : getNodeSite(sites, id)
  const to = getNodeSite(sites, node.id)
  if (sites.roundTripMs[from]![to] === 0 && sites.nodeMbitPerSec === undefined) return node.address
  const openNear = async (rest: Pick<Route, "target" | "inbound">) => {
    const [host, outbound] = ["127.0.0.1", { from, to, node: id }]
    return joinHostPort(host, await near.call("openProxy", { sites, host, outbound, ...rest }))
  }
  const lastHop = { target: node.listen, inbound: { from: to, to: from, node: node.id } }
  const far = node.connection
  if (near === far) return openNear(lastHop)
  const { host } = splitHostPort(node.listen)
  const port = await far.call("openProxy", { sites, host, ...lastHop })
  return openNear({ target: joinHostPort(far.machine.address, port) })
}

/** Fails if a machine cannot reach a node on another machine, which a quorum would hide. */
export const checkRoutes = (dialers: ReadonlyArray<Dialer>, nodes: ReadonlyArray<NodeEndpoint>) =>
  Promise.all(
    [...new Set(dialers.map(({ connection }) => connection))].flatMap((near) =>
      nodes
        .filter(({ connection }) => connection !== near)
        .map(({ id, address }) =>
          near.call("probe", address).catch(({ message }: Error) => {
            throw new Error(
              `${near.machine.name} cannot reach node-${id} at ${address}: ${message}`
            )
          })
        )
    )
  )
