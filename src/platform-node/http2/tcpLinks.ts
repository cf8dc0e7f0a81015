/**
 * Runs a link over plain TCP. It carries the same messages as an HTTP/2 link, without the HTTP/2
 * framing. A host accepts both kinds on one port, and distinguishes them by the first byte.
 */
import { createServer, type Server, type Socket } from "node:net"
import type { Limits } from "../../base/limits.ts"
import type { Connection, ConnectionEvents } from "../../base/ports.ts"
import type { Transport } from "../../runtime/transport/Transport.ts"
import { dialSocket } from "./dialer.ts"
import { FrameStream } from "./frameStream.ts"

/** The flags byte of a link's first message. HTTP starts with a letter, and TLS with 0x16. */
const FIRST_BYTE = 0

const TCP = "tcp://"
export const isTcp = (address: string): boolean => address.startsWith(TCP)

/** Makes a transport dial HTTP/2 even if the group file says TCP, as needed behind a proxy. */
export const forceHttp2 = (transport: Transport["Service"]): Transport["Service"] => ({
  ...transport,
  dial: (address, ...rest) => transport.dial(address.replace(TCP, ""), ...rest)
})

/** Opens a link's connection over plain TCP. */
export const dialTcp = (address: string, events: ConnectionEvents, limits: Limits): Connection => {
  const socket = dialSocket(address)
  const frames = new FrameStream(socket, {
    isServer: false,
    remote: address,
    limits,
    onProtocolError: () => {}
  })
  frames.events = events
  socket.once("connect", () => {
    frames.events = {
      ...events,
      onPacket: (packet) => {
        frames.events = events
        events.onPacket(packet)
      },
      onClose: (reason) => events.onClose(`${reason} ${EARLY_CLOSE_HINT}`)
    }
  })
  return frames
}
/** Appended to the close reason if the connection closed before the peer sent any packet. */
const EARLY_CLOSE_HINT =
  "before the link was established; if a proxy is in between, " +
  'set "transport": "http2" in the group file'

/** The first bytes of the HTTP/2 connection preface. No HTTP/1.1 method starts with them. */
const HTTP2_PREFIX = "PRI"

/** The receivers of a port's connections. */
export interface MuxTargets {
  readonly link: (socket: Socket) => void
  readonly http1: (socket: Socket) => void
  /** Also receives the connections of unknown protocols, and reports them. */
  readonly http2: (socket: Socket) => void
  /** Receives the connections that do not reveal their protocol within `helloTimeoutMs`. */
  readonly timedOut: (socket: Socket) => void
}

/** Creates a server that dispatches each connection according to its first bytes. */
export const makeMuxServer = ({ helloTimeoutMs }: Limits, targets: MuxTargets): Server =>
  createServer({ noDelay: true }, (socket) => {
    const timer = setTimeout(targets.timedOut, helloTimeoutMs, socket)
    const cancelTimer = (): void => clearTimeout(timer)
    socket.once("close", cancelTimer)
    const dispatch = (head: Buffer): void => {
      const protocol = detectProtocol(head)
      if (protocol === undefined) return awaitBytes(head)
      cancelTimer()
      socket.off("close", cancelTimer).unshift(head)
      targets[protocol](socket)
    }
    const awaitBytes = (head: Buffer): void =>
      void socket.once("readable", () => {
        const chunk: Buffer | null = socket.read()
        // The client closed the connection without sending a request, as some health checks do.
        if (chunk === null) socket.destroy()
        else dispatch(Buffer.concat([head, chunk]))
      })
    awaitBytes(Buffer.alloc(0))
    // Errors before the first byte are not worth reporting. Later, the socket's owner reports them.
    socket.on("error", () => {})
  })

/** Returns `undefined` if more bytes are needed. */
const detectProtocol = (head: Buffer): "link" | "http1" | "http2" | undefined => {
  if (head[0] === FIRST_BYTE) return "link"
  const text = head.toString("latin1", 0, HTTP2_PREFIX.length)
  if (text === HTTP2_PREFIX || !/^[A-Z]/.test(text)) return "http2"
  return HTTP2_PREFIX.startsWith(text) ? undefined : "http1"
}
