/**
 * The calls that work without links, because the caller is not a member of the group yet:
 * bootstrap requests and membership changes. This file only transports them. The decisions are in
 * firstStart.ts and place.ts.
 */
import { once } from "node:events"
import { createServer, type RequestListener, type Server } from "node:http"
import { createServer as createSecureServer } from "node:https"
import { Code, type ConnectError, createClient } from "@connectrpc/connect"
import { type Here, Members, type Step } from "../../gen/paxos/v1/members_pb.ts"
import { askWaiting } from "../../src/runtime/platform-node/begin.ts"
import { listenRemedy } from "../../src/runtime/platform-node/files/systemError.ts"
import type { LiveTls } from "../../src/runtime/platform-node/files/watchTls.ts"
import {
  hostAndPort,
  networkErrorText
} from "../../src/runtime/platform-node/http2/http2Sessions.ts"
import {
  dialFailureText,
  keepRenewed,
  type ListenTls,
  mayAsk,
  serverOptions
} from "../../src/runtime/platform-node/http2/tls.ts"
import { transportTo } from "./transport.ts"

/** The timeout of a membership call. */
export const MEMBERSHIP_TIMEOUT_MS = 1_000
/** The timeout of a bootstrap request. */
export const BOOTSTRAP_TIMEOUT_MS = 2_000

/**
 * `/begin` asks a replica to bootstrap the group, and `/go` announces the bootstrap to its peers.
 * `undefined` only asks which group the replica is waiting for.
 */
export type BootstrapOrder = "/begin" | "/go" | undefined

/** A replica that is waiting for its group to be bootstrapped. */
export interface BootstrapHandler {
  /** Called for every incoming connection, including one that carries a membership call. */
  readonly connected: () => void
  readonly handle: (
    order: BootstrapOrder
  ) => Promise<{ readonly isDone: boolean; readonly told: string }>
}

export interface ControlPlane {
  /**
   * Calls `Members.change` on a running replica. Rejects if no replica responds in time.
   * @param closed called if the peer closes a plaintext connection, which suggests that it uses TLS
   */
  readonly changeMembers: (
    address: string,
    step: Step["step"],
    closed?: (address: string) => void
  ) => Promise<Here>
  /** Sends a bootstrap request. Rejects unless a waiting replica responds in time. */
  readonly askWaiting: (address: string, order: BootstrapOrder) => Promise<string>
  /** Serves bootstrap requests. Resolves with a function that releases the address. */
  readonly serveBootstrap: (
    address: string,
    handler: BootstrapHandler
  ) => Promise<() => Promise<void>>
}

export const httpControlPlane = (tls: LiveTls | undefined): ControlPlane => ({
  changeMembers: async (address, step, closed) => {
    // Each call has its own connection.
    const transport = transportTo(address, tls?.dial, MEMBERSHIP_TIMEOUT_MS)
    const options = { timeoutMs: MEMBERSHIP_TIMEOUT_MS }
    try {
      return await createClient(Members, transport).change({ step }, options)
    } catch (error) {
      const why = dialFailureText((error as Error).cause, tls?.dial)
      if (why !== undefined) tls?.dial?.failed?.(address, why)
      if (tls === undefined && (error as ConnectError).code === Code.Canceled) closed?.(address)
      throw error
    }
  },
  askWaiting: async (address, order) => {
    const signal = AbortSignal.timeout(BOOTSTRAP_TIMEOUT_MS)
    return (await askWaiting(address, { order, signal, tls: tls?.dial })).told
  },
  serveBootstrap: (address, handler) => serveBootstrap(address, handler, tls?.listen)
})

const serveBootstrap = async (
  address: string,
  handler: BootstrapHandler,
  tls: ListenTls | undefined
): Promise<() => Promise<void>> => {
  const serve: RequestListener = async ({ method, url, socket }, response) => {
    const respond = (status: number, text: string) => void response.writeHead(status).end(text)
    if (!mayAsk(tls, socket, url)) return respond(403, "this key may only look")
    // A proxy's health check with HEAD or OPTIONS must not bootstrap a group.
    const order = method === "POST" && (url === "/begin" || url === "/go") ? url : undefined
    if (order === undefined && method !== "GET") return respond(404, "")
    const { isDone, told } = await handler.handle(order)
    respond(isDone ? 200 : 409, told)
  }
  const server = tls === undefined ? createServer(serve) : secureServer(tls, serve)
  server.on("connection", () => handler.connected())
  server.listen(hostAndPort(address))
  await once(server, "listening").catch((error) => {
    const other = 'name another port, or take any free one with listen: "127.0.0.1:0"'
    throw new Error(`${address}: ${networkErrorText(error)}; ${listenRemedy(error, other)}`)
  })
  return async () => {
    server.close()
    server.closeAllConnections()
    await once(server, "close")
  }
}

const secureServer = (tls: ListenTls, serve: RequestListener): Server => {
  // Membership calls use HTTP/2, and their callers must not mistake this server for a rejection.
  const ALPNProtocols = ["http/1.1", "h2"]
  const options = { ...serverOptions(tls, BOOTSTRAP_TIMEOUT_MS), ALPNProtocols }
  const server = createSecureServer(options, serve)
  keepRenewed(server, tls, BOOTSTRAP_TIMEOUT_MS)
  return server
}
