/** HTTP/2 session settings and error messages, which servers and clients share. */
import type { Http2Session, Http2Stream } from "node:http2"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { Limits } from "../../base/limits.ts"
import { isError } from "../../base/realm.ts"
import { describeTlsFailure } from "./tls.ts"

/** The maximum number of open streams per session. Further unary calls queue at the client. */
const STREAMS_MAX = 1024
/** The maximum size of the headers of a request or response. Quorate's own need under 4 KiB. */
export const HEADER_BYTES_MAX = 16_384

/**
 * Rejects Deno, which can abort when it receives the GOAWAY frame that a stopping node sends.
 * See https://github.com/denoland/deno/issues/36788.
 */
export const checkRuntime = (): void => {
  if ("deno" in process.versions)
    throw new TypeError("Deno can crash on an HTTP/2 GOAWAY frame: run this program with Node.js")
}

/**
 * Makes a stream's window large enough that HTTP/2 flow control does not limit it. Several groups
 * share one stream, so a full window would stall all of them. src/link applies its own flow control
 * to each group instead. `maxSessionMemory` is in MB.
 */
export const makeSessionOptions = ({ linkQueueBytesMax }: Limits) => ({
  settings: {
    initialWindowSize: linkQueueBytesMax,
    enablePush: false,
    maxConcurrentStreams: STREAMS_MAX,
    maxHeaderListSize: HEADER_BYTES_MAX
  },
  maxSessionMemory: Math.ceil((2 * linkQueueBytesMax) / 1_000_000) + 16
})

/** Configures a server session's window and idle timeout. */
export const applySessionLimits = (session: Http2Session, limits: Limits): void => {
  widenWindow(session, limits)
  // The close is graceful, so open streams continue.
  session.setTimeout(limits.connectionIdleMsMax, () => session.close())
}

/**
 * Suspends a server session's idle timeout until a link's stream closes. The link detects a dead
 * peer itself, and Node.js would reschedule the timer three times for every request and reply.
 */
export const suspendIdleTimeout = (stream: Http2Stream, limits: Limits): void => {
  const { session } = stream
  session?.setTimeout(0)
  stream.once("close", () => session?.setTimeout(limits.connectionIdleMsMax))
}

/** Widens the connection-level window, because the default of 64 KiB would stall the streams. */
export const widenWindow = (session: Http2Session, { linkQueueBytesMax }: Limits): void => {
  if (!session.destroyed) session.setLocalWindowSize(2 * linkQueueBytesMax)
}

/** Splits `host:port`. The host may be in brackets, and the prefix `https://` is dropped. */
export const splitHostPort = (
  address: string
): { readonly host: string; readonly port: number } => {
  const colon = address.lastIndexOf(":")
  const host = address.slice(address.lastIndexOf("/") + 1, colon).replace(/^\[(.*)\]$/, "$1")
  return { host, port: Number(address.slice(colon + 1)) }
}

/** Describes a GOAWAY, which nodes send on shutdown and proxies also send to recycle sessions. */
export const formatGoaway = (code: number): string =>
  code === 0
    ? "the peer is not accepting new streams"
    : `the peer closed the HTTP/2 session (${formatHttp2Code(code)})`

/** Describes an error briefly. For a stream canceled by its session, it describes the cause. */
export const formatNetworkError = (error: unknown): string => {
  const code = isError(error) && "code" in error ? String(error.code) : ""
  if (code === "ERR_HTTP2_STREAM_CANCEL" && isError(error) && error.cause !== undefined) {
    return formatNetworkError(error.cause)
  }
  const text = getErrorMessage(error)
  return (
    NETWORK_ERROR_MESSAGES[code] ??
    describeTlsFailure(error) ??
    (text === BAD_MAGIC ? NO_PREFACE : text)
  )
}
/** Returns true for a network error, which does not indicate misbehavior by the peer. */
export const isNetworkError = (error: unknown): boolean =>
  isError(error) && "code" in error && String(error.code) in NETWORK_ERROR_MESSAGES

/** Returns the name of an RST_STREAM or GOAWAY error code. */
export const formatHttp2Code = (code: number): string => CODES[code] ?? String(code)

/** @source RFC 9113, 7 */
const CODES = [
  "NO_ERROR",
  "PROTOCOL_ERROR",
  "INTERNAL_ERROR",
  "FLOW_CONTROL_ERROR",
  "SETTINGS_TIMEOUT",
  "STREAM_CLOSED",
  "FRAME_SIZE_ERROR",
  "REFUSED_STREAM",
  "CANCEL",
  "COMPRESSION_ERROR",
  "CONNECT_ERROR",
  "ENHANCE_YOUR_CALM",
  "INADEQUATE_SECURITY",
  "HTTP_1_1_REQUIRED"
]

/** The error that nghttp2 reports if a client does not send the HTTP/2 connection preface. */
const BAD_MAGIC = "Received bad client magic byte string"
const NO_PREFACE =
  "the client did not send an HTTP/2 preface; if it uses TLS, " +
  'remove "tls" from its group file, or set listenTls on this node'

const NETWORK_ERROR_MESSAGES: { readonly [code: string]: string } = {
  ECONNREFUSED: "connection refused",
  ECONNRESET: "connection reset",
  ETIMEDOUT: "connection timed out",
  EPIPE: "connection reset",
  EADDRINUSE: "address already in use",
  EADDRNOTAVAIL: "address is not available on this machine",
  EACCES: "permission denied for this port",
  ENOTFOUND: "host not found",
  EAI_AGAIN: "DNS lookup failed temporarily",
  EHOSTUNREACH: "host is unreachable",
  ENETUNREACH: "network is unreachable",
  EMFILE: "too many open files"
}
