/**
 * Manages the HTTP/2 client sessions to one address. Requests share the newest session, and a new
 * session is dialed on demand when that session no longer accepts streams.
 */
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  type OutgoingHttpHeaders
} from "node:http2"
import type { Socket } from "node:net"
import { TLSSocket } from "node:tls"
import type { Limits } from "../../base/limits.ts"
import { dialSocket } from "./dialer.ts"
import {
  formatGoaway,
  formatNetworkError,
  isNetworkError,
  makeSessionOptions,
  splitHostPort,
  widenWindow
} from "./http2Sessions.ts"
import {
  type DialTls,
  describeEarlyClose,
  describeTlsFailure,
  isTlsAddress,
  NO_HTTP2
} from "./tls.ts"

/** A session is replaced after this many streams, well before it exhausts its 2^30 stream IDs. */
const SESSION_STREAMS_MAX = 1_000_000
/** A server can send GOAWAY and never close the socket, so the oldest session is then aborted. */
const SESSIONS_MAX = 32

export interface ClientSessionsOptions {
  /** `host:port`, with the prefix `https://` for TLS. */
  readonly address: string
  readonly limits: Limits
  readonly tls: DialTls | undefined
  /** Called when the server stops accepting new streams on a session. Open streams continue. */
  readonly onGoaway?: (why: string) => void
}

export class ClientSessions {
  private readonly options: ClientSessionsOptions
  private readonly open = new Map<ClientHttp2Session, Socket>()
  private newest: ClientHttp2Session | undefined
  private newestStreams = 0
  /** Why the newest session ended. It is more specific than the errors of the session's streams. */
  closeReason: string | undefined

  constructor(options: ClientSessionsOptions) {
    this.options = options
  }

  /** Whether a session is usable. If not, the next request dials a new session. */
  get connected(): boolean {
    return this.newest !== undefined && !this.newest.closed && !this.newest.destroyed
  }

  request(headers: OutgoingHttpHeaders): ClientHttp2Stream {
    if (!this.connected || this.newestStreams === SESSION_STREAMS_MAX) {
      this.newest?.close()
      if (this.open.size >= SESSIONS_MAX) this.abortOldest()
      this.newest = this.dial()
      this.newestStreams = 0
    }
    this.newestStreams++
    const session = this.newest!
    const stream = session.request(headers)
    // If the server rejects the certificate, Node.js destroys the session but not its socket.
    stream.on("error", () => session.destroyed && this.open.get(session)?.destroy())
    return stream
  }

  /** Gives open streams `shutdownMs` to finish, then aborts them. A later request redials. */
  close(): void {
    for (const [session, socket] of this.open) this.end(session, socket)
  }

  private abortOldest(): void {
    const [oldest] = this.open
    const [session, socket] = oldest!
    this.open.delete(session)
    session.destroy(new Error("too many HTTP/2 sessions are draining"))
    socket.destroy()
  }

  private end(session: ClientHttp2Session, socket: Socket): void {
    if (!session.destroyed) session.close()
    const timer = setTimeout(() => socket.destroy(), this.options.limits.shutdownMs)
    session.once("close", () => clearTimeout(timer))
  }

  private dial(): ClientHttp2Session {
    const { address, limits, tls, onGoaway } = this.options
    const { host, port } = splitHostPort(address)
    const secure = isTlsAddress(address)
    const socket = dialSocket(address, secure ? (tls ?? {}) : undefined)
    const session = connect(secure ? address : `http://${address}`, {
      ...makeSessionOptions(limits),
      createConnection: () => socket
    })
    this.open.set(session, socket)
    this.closeReason = undefined
    session.once("connect", () => {
      this.closeReason = describeEarlyClose(secure)
      if (socket instanceof TLSSocket && socket.alpnProtocol !== "h2") {
        session.destroy(new Error(NO_HTTP2))
      } else widenWindow(session, limits)
    })
    const handshakeTimer = setTimeout(() => {
      session.destroy(new Error(`HTTP/2 handshake timed out after ${limits.helloTimeoutMs} ms`))
      // Otherwise the session would not end until the server closes the socket.
      socket.destroy()
    }, limits.helloTimeoutMs)
    session.once("remoteSettings", () => {
      this.closeReason = undefined
      clearTimeout(handshakeTimer)
    })
    session.once("goaway", (code) => onGoaway?.(formatGoaway(code)))
    session.on("error", (error) => {
      // Before the HTTP/2 handshake, a reset is just an early close, so keep that explanation.
      const failure = describeTlsFailure(error, tls)
      if (this.closeReason === undefined || !isNetworkError(error))
        this.closeReason = failure ?? formatNetworkError(error)
      if (failure !== undefined) tls?.onError?.(`${host}:${port}`, failure)
    })
    session.once("close", () => {
      clearTimeout(handshakeTimer)
      this.open.delete(session)
    })
    return session
  }
}
