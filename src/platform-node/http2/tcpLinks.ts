/**
 * Runs a *link*, the long-lived connection between two hosts, over plain TCP. It carries the same
 * messages as an HTTP/2 link, without the HTTP/2 framing. A host accepts both kinds on one port,
 * and distinguishes them by the first byte.
 */
import type { Http2Server } from "node:http2"
import { createServer, type Server, type Socket } from "node:net"
import type { Limits } from "../../base/limits.ts"
import type { Connection, ConnectionEvents } from "../../base/ports.ts"
import type { Transport } from "../../runtime/transport/Transport.ts"
import { dialSocket } from "./dialer.ts"
import { FrameStream } from "./frameStream.ts"

/** The flags byte of a link's first message. HTTP/2 starts with "P", and TLS with 0x16. */
const FIRST_BYTE = 0

const TCP = "tcp://"
export const isTcp = (address: string): boolean => address.startsWith(TCP)

/** Makes a transport dial HTTP/2 even if the group file says TCP, as needed behind a proxy. */
export const forceHttp2 = (transport: Transport["Service"]): Transport["Service"] => ({
  ...transport,
  dial: (address, events) => transport.dial(address.replace(TCP, ""), events)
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

/**
 * Creates a server that passes TCP links to `onLink`, and all other connections to `http`.
 * @param onTimeout receives connections that send nothing within `helloTimeoutMs`
 */
export const makeMuxServer = (
  http: Http2Server,
  { helloTimeoutMs }: Limits,
  onLink: (socket: Socket) => void,
  onTimeout: (socket: Socket) => void
): Server =>
  createServer({ noDelay: true }, (socket) => {
    const handleTimeout = (): void => onTimeout(socket)
    socket.setTimeout(helloTimeoutMs, handleTimeout)
    socket.once("readable", () => {
      socket.setTimeout(0, handleTimeout)
      const first: Buffer | null = socket.read(1)
      // The client closed the connection without sending anything, as some health checks do.
      if (first === null) return void socket.destroy()
      socket.unshift(first)
      if (first[0] === FIRST_BYTE) onLink(socket)
      else http.emit("connection", socket)
    })
    // Errors before the first byte are not worth reporting. Later, the socket's owner reports them.
    socket.on("error", () => {})
  })
