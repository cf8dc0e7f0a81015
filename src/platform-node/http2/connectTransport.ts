/**
 * The carrier of real hosts: Connect over HTTP/2, with or without TLS. Each link has a session, or
 * is a plain socket.
 */
import {
  constants,
  createSecureServer,
  createServer,
  type Http2Server,
  type Http2ServerRequest,
  type Http2ServerResponse,
  type Http2Session,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream
} from "node:http2"
import type { Server, Socket } from "node:net"
import * as Effect from "effect/Effect"
import type { ErrorCode } from "../../base/errorCode.ts"
import { LIMITS, type Limits } from "../../base/limits.ts"
import type { Connection, ConnectionEvents } from "../../base/ports.ts"
import { Admission } from "../../link/admission.ts"
import type {
  Calls,
  Carrier,
  HostServices,
  Listener,
  NotListening
} from "../../runtime/transport/Transport.ts"
import { listenRemedy } from "../files/systemError.ts"
import { nodeCrypto, nodeSha256 } from "../keys/nodeCrypto.ts"
import { makeSigner } from "../keys/nodeKeys.ts"
import type { PlainClients } from "./anonymousRoutes.ts"
import { ClientSessions } from "./clientSessions.ts"
import { FetchServer, openFetchChannel } from "./fetches.ts"
import { FETCH_PATH } from "./fetchMessage.ts"
import { FrameStream, LINK_CONTENT_TYPE, LINK_PATH } from "./frameStream.ts"
import {
  boundSession,
  hostAndPort,
  isBreak,
  networkErrorText,
  sessionOptions
} from "./http2Sessions.ts"
import { isMemberCall, UnaryLinks } from "./memberCallServer.ts"
import { ArrivingRequests } from "./partialRequests.ts"
import { dialTcp, isTcp, splitServer } from "./tcpLinks.ts"
import {
  type DialTls,
  keepRenewed,
  type ListenTls,
  mayAsk,
  onHandshakeFailure,
  serverOptions
} from "./tls.ts"
import { bringsIds, GREET_PATH, isCallOf, serveGreeting, serveWithIds } from "./unaryServer.ts"

export interface CarrierOptions {
  /**
   * True where all connections come from one address, as behind a proxy. The limits per address
   * then do not apply, only those for all connections together.
   */
  readonly sharedAddress?: boolean | undefined
  /** TLS for dialling; default: trusts the authorities of Node.js. */
  readonly dial?: DialTls | undefined
  /** TLS for listening. Absent: the host listens without TLS. */
  readonly listen?: ListenTls | undefined
  /** How the operator changes the listen address. Default: by editing the group file. */
  readonly addressHint?: string | undefined
}

export const makeConnectCarrier = (
  limits: Limits = LIMITS,
  options: CarrierOptions = {}
): Carrier["Service"] => {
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
        server.listen(address, options.addressHint ?? OTHER_ADDRESS, (failure) =>
          resume(failure === undefined ? Effect.succeed(server) : Effect.fail(failure))
        )
      }),
    fetches: (address, limits) => openFetchChannel(address, limits, options.dial),
    makeKey: makeSigner,
    sha256: nodeSha256,
    suite: nodeCrypto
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
    leaving: (why) => frames.leave(why)
  })
  const stream = sessions.request({
    ":method": "POST",
    ":path": LINK_PATH,
    "content-type": LINK_CONTENT_TYPE,
    "connect-protocol-version": "1"
  })
  const frames = new FrameStream(stream, {
    server: false,
    remote: address,
    limits,
    why: () => sessions.why,
    garbage: () => {}
  })
  stream.once("response", (headers) => {
    const type = headers["content-type"]
    if (headers[":status"] === 200 && type === LINK_CONTENT_TYPE) return
    frames.fail(statusText(Number(headers[":status"])))
  })
  frames.events = {
    ...events,
    closed: (reason) => {
      sessions.close()
      events.closed(reason)
    }
  }
  return frames
}

/** Text for the operator about an HTTP status in place of a link. */
const statusText = (status: number): string => {
  if (status === TOO_MANY)
    return "the node takes no more links of this address for now: behind a proxy set sharedAddress"
  const proxy = status === 502 || status === 503 || status === 504
  return proxy
    ? `a proxy answers with HTTP status ${status}: it does not reach the node`
    : `what listens there answers with HTTP status ${status}: no node`
}

/** Ends the remedy of an address at which a host cannot listen. */
const OTHER_ADDRESS = "change it in the group file of every member"

/** Serves a host's address: links, calls of Quorate's clients, and calls of plain clients. */
class NodeServer implements Listener {
  private readonly host: HostServices
  private readonly limits: Limits
  private readonly server: Server
  private readonly admission: Admission
  private readonly sessions = new Set<ServerHttp2Session>()
  private readonly sockets = new Set<Socket>()
  private readonly arriving: ArrivingRequests
  private readonly fetches: FetchServer
  private readonly unary: UnaryLinks
  private readonly tls: ListenTls | undefined
  private refusing = false
  private plainClients: Promise<PlainClients> | undefined

  constructor(
    host: HostServices,
    limits: Limits,
    { listen: tls, sharedAddress, unary }: CarrierOptions & { readonly unary: UnaryLinks }
  ) {
    this.unary = unary
    this.tls = tls
    this.host = host
    this.limits = limits
    this.admission = new Admission(limits, sharedAddress)
    this.arriving = new ArrivingRequests(limits)
    this.fetches = new FetchServer(host, limits)
    const serve = (request: Http2ServerRequest, response: Http2ServerResponse): void =>
      this.serve(request, response)
    const options = {
      ...sessionOptions(limits),
      // A single read can hold thousands. The library itself ends such a session in the middle.
      streamResetBurst: 4 * limits.wastedPerSecond,
      streamResetRate: limits.wastedPerSecond
    }
    let http: Http2Server
    if (tls === undefined) {
      http = createServer(options, serve)
      const link = (socket: Socket): void => this.tcpLink(socket)
      this.server = splitServer(http, limits, link, (socket) => {
        host.garbage(nameOf(socket), SILENT)
        socket.destroy()
      })
    } else {
      const secure = serverOptions(tls, limits.helloTimeoutMs)
      const server = createSecureServer({ ...options, ...secure }, serve)
      this.server = http = server
      keepRenewed(server, tls, limits.helloTimeoutMs)
      onHandshakeFailure(http, host.garbage)
    }
    // By default Node.js throws here, and the process ends, if the client has reset the request.
    http.on("checkContinue", (request: Http2ServerRequest, response: Http2ServerResponse) => {
      const { destroyed, closed } = request.stream
      if (!destroyed && !closed) response.writeContinue()
      serve(request, response)
    })
    this.server.on("connection", (socket: Socket) => this.connected(socket))
    http.on("session", (session) => this.opened(session))
  }

  listen(address: string, hint: string, done: (failure: NotListening | undefined) => void): void {
    const { server } = this
    const refused = (error: Error): void =>
      done({ what: networkErrorText(error), remedy: listenRemedy(error, hint) })
    server.once("error", refused)
    server.listen(hostAndPort(address), () => {
      server.off("error", refused)
      server.on("error", (error) => this.host.garbage("the listener", networkErrorText(error)))
      done(undefined)
    })
  }

  refuse(): void {
    this.refusing = true
    void this.plainClients?.then((clients) => clients.stop())
    this.server.close()
    // Sends GOAWAY. Open streams go on; new ones need another node.
    for (const session of this.sessions) session.close()
  }

  readonly close: Effect.Effect<void> = Effect.callback((resume) => {
    this.refuse()
    const { sockets } = this
    const timer = setTimeout(() => {
      // Destroying the session would not do: one that is closing waits for its peer.
      for (const socket of sockets) socket.destroy()
    }, this.limits.shutdownMs)
    const done = (): void => {
      if (sockets.size > 0) return
      clearTimeout(timer)
      resume(Effect.void)
    }
    for (const socket of sockets) socket.once("close", done)
    done()
  })

  private connected(socket: Socket): void {
    // A socket that has closed already has no address.
    if (socket.remoteAddress === undefined) return void socket.destroy()
    const remote = nameOf(socket)
    const makeRoom = (): void => {
      this.host.garbage(remote, "it had no link, and others needed the room")
      socket.destroy()
    }
    const refused = this.admission.connected(remote, makeRoom, performance.now())
    if (refused !== undefined) {
      socket.destroy()
      return this.host.garbage(remote, refused)
    }
    this.sockets.add(socket)
    socket.once("close", () => {
      this.sockets.delete(socket)
      this.admission.disconnected(remote)
    })
  }

  private opened(session: ServerHttp2Session): void {
    const remote = nameOf(session.socket)
    this.sessions.add(session)
    session.once("close", () => this.sessions.delete(session))
    session.on("error", (error) => {
      if (!isBreak(error)) this.host.garbage(remote, networkErrorText(error))
    })
    boundSession(session, this.limits)
    this.mustBegin(session, remote)
    this.limitResets(session, remote)
    if (this.refusing) session.close()
  }

  /** Serves no more requests of a session that resets one after the other before the answer. */
  private limitResets(session: ServerHttp2Session, remote: string): void {
    let served = true
    const address = this.admission.nameOf(remote)
    const gaveUp = (): void => {
      // All streams of a connection end with it.
      if (session.closed || session.destroyed) return
      if (this.admission.wasted(address, performance.now()) === 0 || !served) return
      served = false
      this.host.garbage(remote, "it gave up too many requests")
      session.goaway(constants.NGHTTP2_ENHANCE_YOUR_CALM)
      setImmediate(() => session.destroy())
    }
    session.on("stream", (stream) => {
      this.admission.used(remote)
      stream.once("close", () => stream.aborted && gaveUp())
    })
  }

  /** Drops a session that opens no stream in time: it only holds a connection. */
  private mustBegin(session: ServerHttp2Session, remote: string): void {
    const timer = setTimeout(() => {
      this.host.garbage(remote, SILENT)
      session.destroy()
    }, this.limits.helloTimeoutMs)
    session.once("stream", () => clearTimeout(timer))
    session.once("close", () => clearTimeout(timer))
  }

  /** Serves a plain client. Few nodes have any, so the first one makes the node load Connect. */
  private async plain(request: Http2ServerRequest, response: Http2ServerResponse): Promise<void> {
    const { host, limits, calls, addressOf } = this
    this.plainClients ??= import("./anonymousRoutes.ts").then(
      ({ PlainClients }) => new PlainClients(host, limits, { calls, addressOf })
    )
    const clients = await this.plainClients
    clients.serve(request, response)
  }

  /** Lets a client wait for its refusals if it gets too many: most ask again at once. */
  private readonly calls: Calls = {
    unary: (call, done) => {
      let timer: ReturnType<typeof setTimeout> | undefined
      const cancel = this.host.unary(call, (reply) => {
        const isRefused = reply.code !== undefined && REFUSED.has(reply.code)
        const waitMs = isRefused ? this.admission.wasted(call.address ?? "", performance.now()) : 0
        if (waitMs === 0) done(reply)
        else timer = setTimeout(done, waitMs, reply)
      })
      return () => {
        clearTimeout(timer)
        cancel()
      }
    }
  }

  /** Names the address of a client without a link, for quotas. */
  private readonly addressOf = ({ session }: ServerHttp2Stream): string =>
    this.admission.nameOf(nameOf(session?.socket))

  private serve(request: Http2ServerRequest, response: Http2ServerResponse): void {
    const { stream, headers } = request
    // The connection may have ended while the request waited: nobody can be answered then.
    if (stream.destroyed || stream.closed) return
    if (!mayAsk(this.tls, stream.session?.socket, request.url))
      return stream.respond({ ":status": constants.HTTP_STATUS_FORBIDDEN }, { endStream: true })
    if (isLink(request) && !this.refusing) return this.link(stream)
    // Calls of open links are still served. Each link limits what its own calls take.
    if (isMemberCall(headers)) return this.memberCall(stream, headers)
    if (this.refusing) return stream.respond({ ":status": 503 }, { endStream: true })
    this.arriving.add(stream)
    if (isCallOf(FETCH_PATH, headers)) this.fetches.serve(stream)
    else if (isCallOf(GREET_PATH, headers)) serveGreeting(stream, this.host)
    else if (bringsIds(headers)) {
      const address = this.addressOf(stream)
      serveWithIds(stream, headers, { calls: this.calls, limits: this.limits, address })
    } else {
      // Not at once. Some clients send thousands of requests, and give them up in the same packets.
      setImmediate(() => stream.destroyed || stream.closed || void this.plain(request, response))
    }
  }

  private memberCall(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): void {
    const remote = nameOf(stream.session?.socket)
    this.unary.serve(stream, headers, {
      host: this.host,
      remote,
      refusing: this.refusing,
      begin: () => this.begun(remote, stream.session),
      settled: (done) => this.admission.settled(remote, done, performance.now())
    })
  }

  private link(stream: ServerHttp2Stream): void {
    const socket = stream.session?.socket
    if (!this.admits(socket, stream.session))
      return stream.respond({ ":status": TOO_MANY }, { endStream: true })
    stream.respond({ ":status": constants.HTTP_STATUS_OK, "content-type": LINK_CONTENT_TYPE })
    this.accept(stream, socket)
  }

  private tcpLink(socket: Socket): void {
    if (this.refusing || !this.admits(socket)) socket.destroy()
    else this.accept(socket, socket)
  }

  /** Returns true if the address may begin another link. */
  private admits(socket: Socket | undefined, session?: Http2Session): boolean {
    const refused = this.begun(nameOf(socket), session)
    if (refused !== undefined) this.host.garbage(nameOf(socket), refused)
    return refused === undefined
  }

  /** Returns why the address may not begin another link now. */
  private begun(remote: string, session: Http2Session | undefined): string | undefined {
    const tooFast = this.admission.shakes(remote, performance.now())
    // Open streams go on: some may be links of others, behind a proxy.
    if (tooFast !== undefined) session?.close()
    return tooFast ?? this.admission.begun(remote)
  }

  private accept(stream: ServerHttp2Stream | Socket, socket: Socket | undefined): void {
    const remote = nameOf(socket)
    const frames = new FrameStream(stream, {
      server: stream !== socket,
      remote,
      limits: this.limits,
      settled: (done) => {
        this.admission.settled(remote, done, performance.now())
        if (!done) return
        this.admission.linked(remote, 1)
        stream.once("close", () => this.admission.linked(remote, -1))
      },
      garbage: (what) => this.host.garbage(remote, what)
    })
    frames.events = this.host.accept(frames)
  }
}

/** The node refuses such a call before any handler sees it. */
const REFUSED: ReadonlySet<ErrorCode> = new Set(["overloaded", "too_early", "session_expired"])

const SILENT = "nothing was asked in time"

const nameOf = (socket: Socket | undefined): string =>
  `${socket?.remoteAddress}:${socket?.remotePort}`

const TOO_MANY = constants.HTTP_STATUS_TOO_MANY_REQUESTS

const isLink = ({ url, method, headers }: Http2ServerRequest): boolean =>
  url === LINK_PATH && method === "POST" && headers["content-type"] === LINK_CONTENT_TYPE
