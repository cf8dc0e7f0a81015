/**
 * The only module that opens outgoing sockets.
 *
 * Node.js terminates the process if a socket or an HTTP/2 session emits `error` without a listener,
 * and a peer can provoke such an error long after the call that opened the connection has ended.
 * Every socket therefore comes from {@link dialSocket}, and every HTTP/2 client session from
 * `ClientSessions`. Both keep their listeners for the lifetime of the connection. The repository
 * checks reject any other way to dial.
 */

import { connect, type Socket } from "node:net"
import type { Duplex } from "node:stream"
import { type ConnectionOptions, connect as connectTls, type TLSSocket } from "node:tls"
import { splitHostPort } from "./http2Sessions.ts"
import { type DialTls, makeTlsDialOptions } from "./tls.ts"

/** Opens a socket to `host:port`, with TLS if `tls` is given. */
export const dialSocket = (address: string, tls?: DialTls): Socket => {
  const { host, port } = splitHostPort(address)
  const socket =
    tls === undefined
      ? connect({ host, port, noDelay: true })
      : connectTls(makeTlsDialOptions(host, port, tls))
  // The socket's owner reports errors. This listener covers the time after the owner has let go.
  return socket.on("error", () => {})
}

/** Starts a TLS client on a stream that already exists. Its owner reports its errors. */
export const startTlsClient = (socket: Duplex, options: ConnectionOptions): TLSSocket =>
  connectTls({ ...options, socket }).on("error", () => {})
