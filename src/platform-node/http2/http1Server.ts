/**
 * Serves HTTP/1.1 connections, which only standard clients such as `curl` and `fetch` use.
 *
 * Browsers do not use HTTP/2 without TLS, so HTTP/1.1 is how a web page could reach a node on the
 * user's machine or private network. {@link checkBrowserRequest} rejects such requests.
 */
import { createServer, type IncomingMessage, type ServerResponse } from "node:http"
import type { Socket } from "node:net"
import type { Limits } from "../../base/limits.ts"
import { isAllowedHostHeader } from "../debugPage.ts"
import { formatNetworkError, HEADER_BYTES_MAX, isNetworkError } from "./http2Sessions.ts"

/** The maximum number of unanswered requests on a connection. One packet can carry thousands. */
const PIPELINED_MAX = 16

export const NO_REQUEST_MESSAGE = "timed out waiting for a request"

export interface Http1Options {
  readonly limits: Limits
  /** Serves a request. The requests of a connection are served one at a time. */
  readonly serve: (request: IncomingMessage, response: ServerResponse) => void
  /** Reports a client's misbehavior, and destroys its connection. */
  readonly drop: (socket: Socket, problem: string) => void
}

interface Http1Connection {
  /** The number of requests whose responses have not ended. */
  pending: number
  /** Closes the connection unless the complete headers of its next request arrive first. */
  timer: ReturnType<typeof setTimeout>
}

export class Http1Server {
  private readonly options: Http1Options
  /** This server only parses. It never listens, so its own timeouts do not apply. */
  private readonly http = createServer({ maxHeaderSize: HEADER_BYTES_MAX, keepAliveTimeout: 0 })
  private readonly connections = new Map<Socket, Http1Connection>()
  private isDraining = false

  constructor(options: Http1Options) {
    this.options = options
    // By default, Node.js silently drops the headers beyond a certain count.
    this.http.maxHeadersCount = 0
    this.http.on("request", (request, response) => this.handleRequest(request, response))
    this.http.on("clientError", (error, socket) => this.handleError(error, socket as Socket))
  }

  accept(socket: Socket): void {
    if (this.isDraining || socket.destroyed) {
      socket.destroy()
      return
    }
    const { helloTimeoutMs } = this.options.limits
    const timer = setTimeout(() => this.drop(socket, NO_REQUEST_MESSAGE), helloTimeoutMs)
    const connection = { pending: 0, timer }
    this.connections.set(socket, connection)
    socket.once("close", () => {
      clearTimeout(connection.timer)
      this.connections.delete(socket)
    })
    this.http.emit("connection", socket)
  }

  /** Closes each connection as soon as it has no pending requests. */
  stopAccepting(): void {
    this.isDraining = true
    for (const [socket, { pending }] of this.connections) if (pending === 0) socket.destroySoon()
  }

  private handleRequest(request: IncomingMessage, response: ServerResponse): void {
    const { socket } = request
    const { limits, serve } = this.options
    const connection = this.connections.get(socket)
    if (connection === undefined || socket.destroyed) return
    if (++connection.pending > PIPELINED_MAX)
      return this.drop(socket, `too many pipelined requests (limit: ${PIPELINED_MAX})`)
    clearTimeout(connection.timer)
    response.once("close", () => {
      if (--connection.pending > 0 || socket.destroyed) return
      if (this.isDraining) socket.destroySoon()
      else connection.timer = setTimeout(() => socket.destroy(), limits.connectionIdleMsMax)
    })
    // A pipelined response receives the socket when the previous response has ended.
    if (response.socket !== null) serve(request, response)
    else response.once("socket", () => setImmediate(serve, request, response))
  }

  private handleError(error: NodeJS.ErrnoException, socket: Socket): void {
    // A client that disconnects in the middle of a request has only canceled it.
    if (isNetworkError(error) || error.code === "HPE_INVALID_EOF_STATE") socket.destroy()
    else if (error.code === "HPE_HEADER_OVERFLOW") {
      if (socket.writable && this.connections.get(socket)?.pending === 0) socket.write(TOO_LARGE)
      this.drop(socket, TOO_LARGE_MESSAGE)
    } else this.drop(socket, `invalid HTTP/1.1 request: ${formatNetworkError(error)}`)
  }

  private drop(socket: Socket, problem: string): void {
    if (!socket.destroyed) this.options.drop(socket, problem)
  }
}

const TOO_LARGE_MESSAGE = `request headers are too large (limit: ${HEADER_BYTES_MAX} bytes)`
const TOO_LARGE_BODY = JSON.stringify({ code: "resource_exhausted", message: TOO_LARGE_MESSAGE })
const TOO_LARGE =
  "HTTP/1.1 431 Request Header Fields Too Large\r\nconnection: close\r\n" +
  `content-type: application/json\r\ncontent-length: ${TOO_LARGE_BODY.length}\r\n\r\n` +
  TOO_LARGE_BODY

/** The HTTP status and the Connect error with which a request is rejected. */
export interface HttpRejection {
  readonly status: number
  readonly code: string
  readonly message: string
}

export const sendRejection = (response: ServerResponse, { status, ...error }: HttpRejection) => {
  // Closing the connection spares the node the rest of the body, and makes a retry pass admission.
  response.writeHead(status, { "content-type": "application/json", connection: "close" })
  response.end(`${JSON.stringify(error)}\n`)
}

/**
 * Rejects a request that a web page on another site may have sent.
 *
 * - With DNS rebinding, the page points its own domain at the node, so `Host` names that domain.
 *   TLS needs no such check, because the node's certificate is not valid for that domain.
 * - In a cross-site request forgery, the browser reveals the page in `Sec-Fetch-Site` or `Origin`.
 *   A node serves no pages, so it has no origin of its own to allow.
 *
 * @param names the host names that the node is known by
 */
export const checkBrowserRequest = (
  { headers, socket }: IncomingMessage,
  names: Iterable<string>
): HttpRejection | undefined => {
  if (!("encrypted" in socket) && !isAllowedHostHeader(headers.host, names)) return UNKNOWN_HOST
  const isFromPage =
    headers.origin !== undefined || (headers["sec-fetch-site"] ?? "none") !== "none"
  return isFromPage ? FROM_PAGE : undefined
}

const UNKNOWN_HOST: HttpRejection = {
  status: 421,
  code: "permission_denied",
  message: "unknown host name: use an IP address, a host name from the group file, or HTTP/2"
}
const FROM_PAGE: HttpRejection = {
  status: 403,
  code: "permission_denied",
  message: "web pages cannot call a node's port; mount the service on your own server instead"
}
