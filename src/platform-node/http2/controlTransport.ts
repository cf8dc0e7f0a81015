/**
 * Connect transports for callers that are not members. Administrative calls, such as a bootstrap,
 * use short-lived connections.
 *
 * These transports use `ClientSessions` instead of connect-node's session manager, which removes
 * its `error` listener from an idle session and can thereby crash the process. See dialer.ts.
 */
import { Code, ConnectError, type Interceptor, type Transport } from "@connectrpc/connect"
import { type ConnectTransportOptions, createConnectTransport } from "@connectrpc/connect-node"
import { LIMITS } from "../../base/limits.ts"
import { ClientSessions } from "./clientSessions.ts"
import { checkRuntime, formatNetworkError, isNetworkError } from "./http2Sessions.ts"
import { type DialTls, describeEarlyClose, describeTlsFailure } from "./tls.ts"

type Http2Options = Extract<ConnectTransportOptions, { httpVersion: "2" }>

/**
 * Returns the options that make a connect-node transport dial `address`. The connection closes when
 * no call is in flight. A connection failure rejects the call with `Code.Unavailable`.
 *
 * @param baseUrl the URL in requests, if the server expects a host name other than its address
 */
export const makeDialOptions = (
  address: string,
  tls: DialTls | undefined,
  baseUrl = `${tls === undefined ? "http" : "https"}://${address}`
): Required<Pick<Http2Options, "baseUrl" | "sessionManager" | "interceptors">> => {
  checkRuntime()
  const sessions = new ClientSessions({
    address: tls === undefined ? address : `https://${address}`,
    limits: LIMITS,
    tls
  })
  const { origin: authority, host } = new URL(baseUrl)
  let inFlight = 0
  const manageConnection: Interceptor = (next) => (request) => {
    if (request.signal.aborted) return Promise.reject(request.signal.reason)
    inFlight++
    // Connect aborts the signal when a call ends, whether or not the call has succeeded.
    const release = () => --inFlight === 0 && sessions.close()
    request.signal.addEventListener("abort", release, { once: true })
    return next(request).catch((error) => {
      const reason = request.signal.aborted
        ? undefined
        : describeConnectionFailure(error, sessions, tls)
      throw reason === undefined ? error : new ConnectError(reason, Code.Unavailable)
    })
  }
  return {
    baseUrl,
    interceptors: [manageConnection],
    sessionManager: {
      authority,
      request: async (method, path, headers) =>
        sessions.request({ ...headers, ":method": method, ":path": path, ":authority": host }),
      notifyResponseByteRead: () => {}
    }
  }
}

/** Creates a Connect transport to the node at `host:port`. */
export const makeRpcTransport = (address: string, tls: DialTls | undefined): Transport =>
  createConnectTransport({ ...makeDialOptions(address, tls), httpVersion: "2" })

/** Returns true if the server closed a plaintext connection, as a TLS server does. */
export const mayRequireTls = (error: unknown): boolean =>
  error instanceof ConnectError && error.rawMessage === describeEarlyClose(false)

/** Returns `undefined` if the error came from the server and not from the connection. */
const describeConnectionFailure = (
  { cause }: Error,
  { closeReason }: ClientSessions,
  tls: DialTls | undefined
): string | undefined => {
  // A stream that ends with its session wraps the session's error.
  const root = (cause as Error | undefined)?.cause ?? cause
  if (root === undefined || (closeReason !== undefined && isNetworkError(root))) return closeReason
  return describeTlsFailure(root, tls) ?? formatNetworkError(root)
}
