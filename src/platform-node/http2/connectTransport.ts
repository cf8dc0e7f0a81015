/**
 * The production `Transport`: Connect over HTTP/2, with or without TLS.
 *
 * A host serves all traffic on one port, and `NodeServer` dispatches it as follows:
 * - A link is one bidirectional stream (frameStream.ts). It runs in its own HTTP/2 session or
 *   directly on a TCP socket (tcpLinks.ts). An encrypted link runs TLS inside it (encryption.ts).
 * - The *unary transport* is for networks that block streaming. Members send link frames as unary
 *   calls (memberCallServer.ts).
 * - All other requests come from standard Connect and gRPC clients (anonymousRoutes.ts), which
 *   may also use HTTP/1.1 (http1Server.ts).
 *
 * The port is open to unauthenticated clients, so the server limits connections, handshakes and
 * stream resets (src/link/admission.ts), as well as incomplete requests (partialRequests.ts).
 */
import type { IncomingMessage, ServerResponse } from "node:http"
import {
  constants,
  createServer,
  type Http2ServerRequest,
  type Http2ServerResponse,
  type Http2Session,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream
} from "node:http2"
import type { Server, Socket } from "node:net"
import { hostname } from "node:os"
import { setImmediate as nextIteration, setTimeout as sleep } from "node:timers/promises"
import { createServer as createTlsServer } from "node:tls"
import type { DescService } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import type { ErrorCode } from "../../base/errorCode.ts"
import { LIMITS, type Limits } from "../../base/limits.ts"
import type { Connection, ConnectionEvents } from "../../base/ports.ts"
import { Admission, type Source } from "../../link/admission.ts"
import {
  type HostServices,
  type Listener,
  type ListenFailure,
  makeUnaryError,
  type Transport,
  type UnaryHandler
} from "../../runtime/transport/Transport.ts"
import { getListenHint } from "../files/systemError.ts"
import { makeSigner, verify } from "../keys/nodeKeys.ts"
import type { AnonymousServer, HttpRequest, HttpResponse } from "./anonymousRoutes.ts"
import { ClientSessions } from "./clientSessions.ts"
import { makeEncryption } from "./encryption.ts"
import { FrameStream, LINK_CONTENT_TYPE, LINK_PATH } from "./frameStream.ts"
import {
  checkBrowserRequest,
  Http1Server,
  type HttpRejection,
  NO_REQUEST_MESSAGE,
  sendRejection
} from "./http1Server.ts"
import {
  applySessionLimits,
  checkRuntime,
  formatNetworkError,
  isNetworkError,
  makeSessionOptions,
  splitHostPort,
  suspendIdleTimeout
} from "./http2Sessions.ts"
import { type HandshakeCallback, isMemberCall, UnaryLinks } from "./memberCallServer.ts"
import { PartialRequests } from "./partialRequests.ts"
import { dialTcp, isTcp, makeMuxServer } from "./tcpLinks.ts"
import {
  type DialTls,
  isPathAllowed,
  type ListenTls,
  makeTlsServerOptions,
  reloadCertificates,
  reportHandshakeFailures
} from "./tls.ts"
import { FORWARDED_FOR, TrustedProxies } from "./trustedProxies.ts"

export interface TransportOptions {
  /** The addresses and CIDR ranges of the proxies whose `X-Forwarded-For` header is accepted. */
  readonly trustedProxies?: ReadonlyArray<string> | undefined
  /** The TLS settings for outgoing connections. By default, the CAs of Node.js are trusted. */
  readonly dial?: DialTls | undefined
  /** The TLS settings for incoming connections. By default, the host listens without TLS. */
  readonly listen?: ListenTls | undefined
  /** Tells the operator how to change the listen address; by default, in the group file. */
  readonly addressHint?: string | undefined
}

export const makeConnectTransport = (
  limits: Limits = LIMITS,
  options: TransportOptions = {}
): Transport["Service"] => {
  checkRuntime()
  const unary = new UnaryLinks(limits, options.dial)
  return {
    dial: (address, events) =>
      isTcp(address)
        ? dialTcp(address, events, limits)
        : dial(address, events, limits, options.dial),
    dialUnary: (peer, events) => unary.dial(peer, events),
    listen: (address, host) =>
      Effect.callback((resume) => {
        const server = new NodeServer(host, limits, { ...options, unary })
        server.listen(address, options.addressHint ?? DEFAULT_ADDRESS_HINT, (failure) =>
          resume(failure === undefined ? Effect.succeed(server) : Effect.fail(failure))
        )
      }),
    makeKey: makeSigner,
    verify,
    makeEncryption: (signer, onProtocolError) => makeEncryption(limits, signer, onProtocolError)
  }
}

const dial = (
  address: string,
  events: ConnectionEvents,
  limits: Limits,
  tls: DialTls | undefined
): Connection => {
  const sessions = new ClientSessions({
    address,
    limits,
    tls,
    onGoaway: (reason) => frames.notifyDraining(reason)
  })
  const stream = sessions.request({
    ":method": "POST",
    ":path": LINK_PATH,
    "content-type": LINK_CONTENT_TYPE,
    "connect-protocol-version": "1"
  })
  const frames = new FrameStream(stream, {
    isServer: false,
    remote: address,
    limits,
    getCloseReason: () => sessions.closeReason,
    onProtocolError: () => {}
  })
  stream.once("response", (headers) => {
    const type = headers["content-type"]
    if (headers[":status"] === 200 && type === LINK_CONTENT_TYPE) return
    frames.fail(formatHttpStatus(Number(headers[":status"])))
  })
  frames.events = {
    ...events,
    onClose: (reason) => {
      sessions.close()
      events.onClose(reason)
    }
  }
  return frames
}

/** Explains to the operator why a link request received this HTTP status. */
const formatHttpStatus = (status: number): string => {
  if (status === TOO_MANY_REQUESTS)
    return "the node is limiting links from this address; behind a proxy, set trustedProxies"
  if (status === NEEDS_HTTP2.status) return NEEDS_HTTP2.message
  const proxy = status === 502 || status === 503 || status === 504
  return proxy
    ? `a proxy returned HTTP status ${status}: check that it can reach the node`
    : `unexpected HTTP status ${status}: the server at this address is not a Quorate node`
}

/** The end of the hint that is shown when a host cannot listen on its address. */
const DEFAULT_ADDRESS_HINT = "change the address in every member's group file"

/** Listens on a host's address, and serves links, Quorate clients and standard clients. */
class NodeServer implements Listener {
  private readonly host: HostServices
  private readonly limits: Limits
  private readonly server: Server
  private readonly http1: Http1Server
  private readonly admission: Admission
  private readonly proxies: TrustedProxies
  private readonly sessions = new Set<ServerHttp2Session>()
  private readonly sockets = new Set<Socket>()
  private readonly partialRequests: PartialRequests
  private readonly unary: UnaryLinks
  private readonly tls: ListenTls | undefined
  private isDraining = false
  private drainStartMs = 0
  private anonymousServer: Promise<AnonymousServer> | undefined

  constructor(
    host: HostServices,
    limits: Limits,
    { listen: tls, trustedProxies, unary }: TransportOptions & { readonly unary: UnaryLinks }
  ) {
    this.unary = unary
    this.tls = tls
    this.host = host
    this.limits = limits
    this.admission = new Admission(limits)
    this.proxies = new TrustedProxies(trustedProxies)
    this.partialRequests = new PartialRequests(limits)
    // One read can contain thousands of stream resets, which nghttp2 processes before `limitResets`
    // can react. A limit lets nghttp2 end the session in the middle of a read. A proxy's session
    // has none, because one client could then disconnect all the others.
    const direct = this.makeHttp2Server(limits.resetsPerSecond)
    const proxied = this.makeHttp2Server(UNLIMITED_RESETS)
    const drop = (socket: Socket, problem: string): void => {
      host.onProtocolError(formatRemote(socket), problem)
      socket.destroy()
    }
    this.http1 = new Http1Server({
      limits,
      serve: (request, response) => this.serveHttp1(request, response),
      drop
    })
    const http1 = (socket: Socket): void => this.http1.accept(socket)
    const http2 = (socket: Socket): void => {
      const isProxy = this.proxies.has(socket.remoteAddress ?? "")
      void (isProxy ? proxied : direct).emit("connection", socket)
    }
    if (tls === undefined) {
      const link = (socket: Socket): void => this.serveTcpLink(socket)
      const timedOut = (socket: Socket): void => drop(socket, NO_REQUEST_MESSAGE)
      this.server = makeMuxServer(limits, { link, http1, http2, timedOut })
    } else {
      const secure = { ...makeTlsServerOptions(tls, limits.helloTimeoutMs), noDelay: true }
      const server = createTlsServer(secure, (socket) => {
        if (socket.alpnProtocol === "h2") http2(socket)
        else http1(socket)
      })
      this.server = server
      reloadCertificates(server, tls, limits.helloTimeoutMs)
      reportHandshakeFailures(server, host.onProtocolError)
      // Node.js does not close the socket after every failure, for example after a timeout.
      server.on("tlsClientError", (_, socket) => socket.destroy())
    }
    this.server.on("connection", (socket: Socket) => this.handleConnection(socket))
  }

  /** Returns a server that only parses connections. It never listens. */
  private makeHttp2Server(resetsPerSecond: number): Server {
    const serve = (request: Http2ServerRequest, response: Http2ServerResponse): void =>
      this.serve(request, response)
    const resets = { streamResetBurst: 4 * resetsPerSecond, streamResetRate: resetsPerSecond }
    const http = createServer({ ...makeSessionOptions(this.limits), ...resets }, serve)
    // The default handler throws, and crashes the process, if the client has reset the request.
    http.on("checkContinue", (request: Http2ServerRequest, response: Http2ServerResponse) => {
      const { destroyed, closed } = request.stream
      if (!destroyed && !closed) response.writeContinue()
      serve(request, response)
    })
    // The default responses have a body, so a client that never reads would keep the stream open.
    const reject =
      (status: number) =>
      ({ stream }: Http2ServerRequest) => {
        if (!stream.destroyed && !stream.closed)
          stream.respond({ ":status": status }, { endStream: true })
      }
    http.on("checkExpectation", reject(constants.HTTP_STATUS_EXPECTATION_FAILED))
    http.on("connect", reject(constants.HTTP_STATUS_METHOD_NOT_ALLOWED))
    return http.on("session", (session) => this.handleSession(session))
  }

  listen(address: string, hint: string, done: (failure: ListenFailure | undefined) => void): void {
    const { server } = this
    const onListenError = (error: Error): void =>
      done({ reason: formatNetworkError(error), hint: getListenHint(error, hint) })
    server.once("error", onListenError)
    server.listen(splitHostPort(address), () => {
      server.off("error", onListenError)
      server.on("error", (error) =>
        this.host.onProtocolError("the listener", formatNetworkError(error))
      )
      done(undefined)
    })
  }

  stopAccepting(): void {
    if (!this.isDraining) this.drainStartMs = performance.now()
    this.isDraining = true
    void this.anonymousServer?.then((clients) => clients.stop())
    this.server.close()
    this.http1.stopAccepting()
    // Closing sends GOAWAY, which lets open streams continue but rejects new streams.
    for (const session of this.sessions) session.close()
  }

  readonly close: Effect.Effect<void> = Effect.callback((resume) => {
    this.stopAccepting()
    const { sockets } = this
    const { shutdownMs } = this.limits
    // The time that the node spent draining its calls counts, but their last replies need some too.
    const graceMs = Math.max(this.drainStartMs + shutdownMs - performance.now(), shutdownMs / 4)
    const timer = setTimeout(() => {
      // Destroying the session is not enough, because a closing session waits for its peer.
      for (const socket of sockets) socket.destroy()
    }, graceMs)
    const done = (): void => {
      if (sockets.size > 0) return
      clearTimeout(timer)
      resume(Effect.void)
    }
    for (const socket of sockets) socket.once("close", done)
    done()
  })

  private handleConnection(socket: Socket): void {
    // A socket that has already closed has no address.
    if (socket.remoteAddress === undefined) {
      socket.destroy()
      return
    }
    const remote = formatRemote(socket)
    const evict = (): void => {
      this.host.onProtocolError(remote, "evicted a connection without a link to free capacity")
      socket.destroy()
    }
    const isProxy = this.proxies.has(socket.remoteAddress)
    const rejection = this.admission.admitConnection(remote, evict, performance.now(), isProxy)
    if (rejection !== undefined) {
      socket.destroy()
      return this.host.onProtocolError(remote, rejection)
    }
    // Standard clients send no keepalives, so only a probe reveals that their machine is gone.
    // An HTTP/2 ping would also time out on a slow reader behind a proxy such as nginx.
    socket.setKeepAlive(true, PROBE_AFTER_MS)
    this.sockets.add(socket)
    socket.once("close", () => {
      this.sockets.delete(socket)
      this.admission.releaseConnection(remote)
    })
  }

  private handleSession(session: ServerHttp2Session): void {
    const remote = formatRemote(session.socket)
    this.sessions.add(session)
    session.once("close", () => this.sessions.delete(session))
    session.on("error", (error) => {
      if (!isNetworkError(error)) this.host.onProtocolError(remote, formatNetworkError(error))
    })
    applySessionLimits(session, this.limits)
    this.limitFirstStreamWait(session, remote)
    this.limitResets(session, remote)
    if (this.isDraining) session.close()
  }

  /** Destroys a session whose client cancels too many requests, as in a rapid reset attack. */
  private limitResets(session: ServerHttp2Session, remote: string): void {
    session.on("stream", (stream, headers) => {
      this.admission.touch(remote)
      stream.once("close", () => {
        // A closing connection aborts all of its streams, which does not count as abuse.
        if (stream.aborted && !session.closed && !session.destroyed)
          this.recordWaste(this.identify(remote, headers), session)
      })
    })
  }

  /**
   * Counts a canceled request, or a part of a body that was discarded. Returns false if the client
   * has exceeded its limit, in which case its session is destroyed.
   */
  private recordWaste(source: Source, session: Http2Session | undefined): boolean {
    if (this.admission.recordReset(source.client, performance.now()) === 0) return true
    // Other clients may share a reported client's session, so `isThrottled` rejects it instead.
    if (source.isReported || session === undefined || session.destroyed) return false
    if (!this.sessions.delete(session as ServerHttp2Session)) return false
    this.host.onProtocolError(source.remote, "too many canceled requests")
    session.goaway(constants.NGHTTP2_ENHANCE_YOUR_CALM)
    setImmediate(() => session.destroy())
    return false
  }

  /** Destroys a session that opens no stream in time, because it only occupies a connection. */
  private limitFirstStreamWait(session: ServerHttp2Session, remote: string): void {
    const timer = setTimeout(() => {
      this.host.onProtocolError(remote, NO_REQUEST_MESSAGE)
      session.destroy()
    }, this.limits.helloTimeoutMs)
    session.once("stream", () => clearTimeout(timer))
    session.once("close", () => clearTimeout(timer))
  }

  private identify(remote: string, headers?: IncomingHttpHeaders): Source {
    return this.admission.identify(remote, this.proxies.findClient(headers?.[FORWARDED_FOR]))
  }

  /** Returns true for a proxy's client whose own connection would be rejected. */
  private isThrottled({ client, isReported }: Source): boolean {
    return isReported && this.admission.isPenalized(client, performance.now())
  }

  /** Serves a standard client. Few nodes have such clients, so Connect is loaded on first use. */
  private async serveAnonymous(
    request: HttpRequest,
    response: HttpResponse,
    source: Source
  ): Promise<void> {
    const { host, limits, calls, partialRequests } = this
    const { client } = source
    const session = "stream" in request ? request.stream.session : undefined
    const body = "stream" in request ? request.stream : request
    const method = request.url!.slice(1).split("?", 1)[0]!
    const isNamed = ({ typeName }: DescService): boolean => method.startsWith(`${typeName}/`)
    // Decide only once, because a body that was limited for a rejected call must not be served.
    const rejection = host.services.some(isNamed) ? host.checkUnary?.(method) : UNKNOWN_SERVICE
    const isCall = rejection === undefined && host.reflectedServices?.some(isNamed) === true
    partialRequests[isCall ? "add" : "addSmall"](body, () => this.recordWaste(source, session))
    // No quota of a group applies to these requests, which any host may send.
    const waitMs = isCall ? 0 : this.admission.recordSmallRequest(client, performance.now())
    if (waitMs > 0) await sleep(waitMs, undefined, { ref: false })
    // Some clients send thousands of requests and cancel them in the same packets. Deferring lets
    // the cancellations arrive first, so that those requests are never handled.
    if ("stream" in request) await nextIteration()
    this.anonymousServer ??= import("./anonymousRoutes.ts").then(
      ({ AnonymousServer }) => new AnonymousServer(host, limits, calls)
    )
    const clients = await this.anonymousServer
    // The client may have disconnected while Connect was loading.
    if (
      "stream" in request
        ? request.stream.destroyed || request.stream.closed
        : request.socket.destroyed
    )
      return
    partialRequests.addReply(response)
    const onWatching = (): void => partialRequests.release(body)
    clients.serve(request, response, { address: client, rejection, onWatching })
  }

  /**
   * Passes calls to the host, but delays the rejections of a client that receives too many. Most
   * clients retry immediately, so a prompt rejection would only bring the next request sooner.
   */
  private readonly calls: UnaryHandler = {
    unary: (call, done) => {
      let timer: ReturnType<typeof setTimeout> | undefined
      const cancel = this.host.unary(call, (reply) => {
        const isRejected = reply.code !== undefined && REJECTION_CODES.has(reply.code)
        const waitMs = isRejected
          ? this.admission.recordReset(call.address ?? "", performance.now())
          : 0
        if (waitMs === 0) done(reply)
        else timer = setTimeout(done, waitMs, reply)
      })
      return () => {
        clearTimeout(timer)
        cancel()
      }
    }
  }

  private serveHttp1(request: IncomingMessage, response: ServerResponse): void {
    const { socket } = request
    if (socket.destroyed) return
    this.admission.touch(formatRemote(socket))
    const source = this.identify(formatRemote(socket), request.headers)
    const rejection = this.isThrottled(source) ? THROTTLED : this.checkHttp1(request)
    if (rejection !== undefined) return sendRejection(response, rejection)
    void this.serveAnonymous(request, response, source)
  }

  private checkHttp1(request: IncomingMessage): HttpRejection | undefined {
    const { socket, url = "", headers } = request
    if (!isPathAllowed(this.tls, socket, url)) return PATH_DENIED
    if (url.startsWith(PEER_PATH) || isMemberCall(headers)) return NEEDS_HTTP2
    if (this.isDraining) return SHUTTING_DOWN
    const names = (this.host.getAddresses?.() ?? []).map((address) => splitHostPort(address).host)
    return checkBrowserRequest(request, [HOSTNAME, ...names])
  }

  private serve(request: Http2ServerRequest, response: Http2ServerResponse): void {
    const { stream, headers } = request
    // The connection may have closed while the request was queued.
    if (stream.destroyed || stream.closed) return
    // Headers select a member call at any path, so such a call needs the access of a link.
    const path = isMemberCall(headers) ? LINK_PATH : request.url
    if (!isPathAllowed(this.tls, stream.session?.socket, path))
      return stream.respond({ ":status": constants.HTTP_STATUS_FORBIDDEN }, { endStream: true })
    const source = this.identify(formatRemote(stream.session?.socket), headers)
    // Existing links keep working while draining, and each link limits its own pending calls.
    if (isMemberCall(headers)) return this.serveMemberCall(stream, headers, source)
    if (this.isDraining) return stream.respond({ ":status": 503 }, { endStream: true })
    if (this.isThrottled(source))
      return stream.respond({ ":status": TOO_MANY_REQUESTS }, { endStream: true })
    if (isLinkRequest(request)) return this.serveHttp2Link(stream, source)
    void this.serveAnonymous(request, response, source)
  }

  private serveMemberCall(
    stream: ServerHttp2Stream,
    headers: IncomingHttpHeaders,
    source: Source
  ): void {
    this.unary.serve(stream, headers, {
      host: this.host,
      remote: source.remote,
      isDraining: this.isDraining,
      admit: (evict) => this.admitHandshake(source, evict, stream.session),
      limitRequest: () =>
        this.partialRequests.addSmall(stream, () => this.recordWaste(source, stream.session))
    })
  }

  private serveHttp2Link(stream: ServerHttp2Stream, source: Source): void {
    if (!this.tryAccept(stream, source))
      stream.respond({ ":status": TOO_MANY_REQUESTS }, { endStream: true })
  }

  private serveTcpLink(socket: Socket): void {
    if (this.isDraining || !this.tryAccept(socket, this.identify(formatRemote(socket))))
      socket.destroy()
  }

  /** Returns the function to call when the handshake ends, or the reason for rejecting it. */
  private admitHandshake(
    source: Source,
    evict: (reason: string) => void,
    session: Http2Session | undefined
  ): HandshakeCallback | string {
    const { admission } = this
    const rateLimitError = admission.recordHandshake(source, performance.now())
    // Close gracefully, because behind a proxy the session may carry other hosts' links.
    if (rateLimitError !== undefined && !source.isReported) session?.close()
    const pending =
      rateLimitError ?? admission.admitStream(source, () => evict(EVICTED), performance.now())
    if (typeof pending !== "string")
      return (succeeded) => admission.finishHandshake(pending, succeeded, performance.now())
    this.host.onProtocolError(source.remote, pending)
    return pending
  }

  /** Starts a link's handshake, or returns false if its source may not open another link now. */
  private tryAccept(stream: ServerHttp2Stream | Socket, source: Source): boolean {
    const { remote } = source
    const isHttp2 = "rstCode" in stream
    const session = isHttp2 ? stream.session : undefined
    const finishHandshake = this.admitHandshake(source, (reason) => frames.fail(reason), session)
    if (typeof finishHandshake === "string") return false
    if (isHttp2)
      stream.respond({ ":status": constants.HTTP_STATUS_OK, "content-type": LINK_CONTENT_TYPE })
    const frames: FrameStream = new FrameStream(stream, {
      isServer: isHttp2,
      remote,
      limits: this.limits,
      onHandshakeEnd: (succeeded) => {
        finishHandshake(succeeded)
        if (!succeeded) return
        if (isHttp2) suspendIdleTimeout(stream, this.limits)
        this.admission.updateLinkCount(remote, 1)
        stream.once("close", () => this.admission.updateLinkCount(remote, -1))
      },
      onProtocolError: (reason) => this.host.onProtocolError(remote, reason)
    })
    frames.events = this.host.accept(frames)
    return true
  }
}

/** The codes with which a node rejects a call before any handler runs. */
const REJECTION_CODES: ReadonlySet<ErrorCode> = new Set([
  "resource_exhausted",
  "too_early",
  "session_expired"
])

const UNLIMITED_RESETS = 2 ** 28
/** The idle time before TCP probes a peer. Node.js gives up after ten probes, a second apart. */
const PROBE_AFTER_MS = 20_000

const EVICTED = "evicted a pending handshake to free capacity"
const UNKNOWN_SERVICE = makeUnaryError("unimplemented", "this host does not serve that service")

const HOSTNAME = hostname()
const PEER_PATH = "/quorate.v1.Peer/"

const PATH_DENIED: HttpRejection = {
  status: constants.HTTP_STATUS_FORBIDDEN,
  code: "permission_denied",
  message: "the client's credential does not permit this method"
}
const NEEDS_HTTP2: HttpRejection = {
  status: constants.HTTP_STATUS_HTTP_VERSION_NOT_SUPPORTED,
  code: "unimplemented",
  message: "a proxy converted the request to HTTP/1.1; configure it to use HTTP/2 to the node"
}
const THROTTLED: HttpRejection = {
  status: constants.HTTP_STATUS_TOO_MANY_REQUESTS,
  code: "resource_exhausted",
  message: "too many canceled or rejected requests from this address"
}
const SHUTTING_DOWN: HttpRejection = {
  status: constants.HTTP_STATUS_SERVICE_UNAVAILABLE,
  code: "unavailable",
  message: "node is shutting down"
}

const formatRemote = (socket: Socket | undefined): string =>
  `${socket?.remoteAddress}:${socket?.remotePort}`

const TOO_MANY_REQUESTS = constants.HTTP_STATUS_TOO_MANY_REQUESTS

const isLinkRequest = ({ url, method, headers }: Http2ServerRequest): boolean =>
  url === LINK_PATH && method === "POST" && headers["content-type"] === LINK_CONTENT_TYPE
