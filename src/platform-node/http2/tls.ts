/**
 * Options for the outer TLS, and operator-facing messages for its errors.
 *
 * The outer TLS protects traffic as far as the node or its reverse proxy. It does not establish a
 * host's identity within a group. The inner TLS of each link (encryption.ts) does.
 */
import { X509Certificate } from "node:crypto"
import { isIP, type Socket } from "node:net"
import {
  type ConnectionOptions,
  checkServerIdentity,
  type Server,
  type TLSSocket,
  type TlsOptions
} from "node:tls"
import { isError } from "../../base/realm.ts"

/** The TLS settings for dialing, with PEM contents. They are reread for each new connection. */
export interface DialTls {
  /** The certificate authorities (CAs) to trust, by default those of Node.js. */
  readonly ca?: string
  /** The client certificate, for servers that require mutual TLS. */
  readonly cert?: string
  readonly key?: string
  /** The name that the server's certificate must contain, by default the host in its address. */
  readonly serverName?: string
  /** A key with which both sides authenticate instead of using certificates. */
  readonly shared?: PreSharedKey
  /** Called when a TLS handshake fails, for example because of an invalid server certificate. */
  readonly onError?: (address: string, reason: string) => void
}
/** The TLS settings for listening: either a certificate and its key, or pre-shared keys. */
export interface ListenTls {
  readonly cert?: string
  readonly key?: string
  /** Enables mutual TLS: a dialer must present a certificate issued by one of these CAs. */
  readonly clientCa?: string
  /** A dialer must authenticate with one of these keys. */
  readonly shared?: ReadonlyArray<PreSharedKey>
}

/** A TLS 1.3 pre-shared key. Each connection adds an ephemeral key exchange for forward secrecy. */
export interface PreSharedKey {
  /** The PSK identity, by which the server selects the key. It is sent unencrypted. */
  readonly name: string
  readonly key: Uint8Array
  /** Restricts the key to request paths with these prefixes. By default, all are allowed. */
  readonly paths?: ReadonlyArray<string>
}

/** The socket property that holds the path prefixes allowed by the client's credential. */
const ALLOWED_PATHS = Symbol("allowed")

/** Returns true if the client's credential permits the request, or if none can be restricted. */
export const isPathAllowed = (
  tls: ListenTls | undefined,
  socket: object | undefined,
  path: string | undefined
): boolean => {
  if (tls?.shared === undefined) return true
  // A resumed TLS session skips `pskCallback`, so its key and prefix are unknown. Deny it.
  const allowed = (socket as { readonly [ALLOWED_PATHS]?: Array<string> } | undefined)?.[
    ALLOWED_PATHS
  ]
  return allowed?.some((prefix) => path?.startsWith(prefix)) === true
}

const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g

/** Returns the certificates in a PEM bundle. @throws Error if a certificate is malformed */
export const parsePemCertificates = (pem: string): ReadonlyArray<X509Certificate> =>
  pem.match(CERTIFICATE)?.map((text) => new X509Certificate(text)) ?? []

/** The only cipher suite with which Node.js supports pre-shared keys in TLS 1.3. */
const PSK_CIPHER_SUITE = "TLS_AES_128_GCM_SHA256"

export const isTlsAddress = (address: string): boolean => address.startsWith("https://")

/**
 * Only TLS 1.3 is allowed. All of its cipher suites are secure and provide forward secrecy, so
 * there is nothing to configure, and it encrypts the client's certificate. gRPC libraries and
 * Debian's nginx, HAProxy and nghttpx all support it.
 */
const MIN_VERSION = "TLSv1.3"
const ALPN = "h2"

export const makeTlsDialOptions = (host: string, port: number, tls: DialTls): ConnectionOptions => {
  const { serverName = host, ca, cert, key, shared } = tls
  return {
    host,
    port,
    minVersion: MIN_VERSION,
    ALPNProtocols: [ALPN],
    // SNI cannot contain an IP address (RFC 6066).
    ...(isIP(serverName) === 0 && { servername: serverName }),
    checkServerIdentity: (_, certificate) => checkServerIdentity(serverName, certificate),
    ...(ca !== undefined && { ca }),
    ...(cert !== undefined && { cert, key }),
    ...(shared !== undefined && {
      ciphers: PSK_CIPHER_SUITE,
      pskCallback: () => ({ psk: shared.key, identity: shared.name }),
      // A server could ignore the key and present a certificate instead, so trust no CA at all.
      ca: [],
      rejectUnauthorized: true
    })
  }
}

export const makeTlsServerOptions = (
  { cert, key, clientCa, shared }: ListenTls,
  timeoutMs: number
): TlsOptions => ({
  ...(cert !== undefined && { cert, key }),
  ...(shared !== undefined && {
    ciphers: PSK_CIPHER_SUITE,
    pskCallback: (socket: object, name: string) => {
      const { key = null, paths = [""] } = shared.find((one) => one.name === name) ?? {}
      if (key !== null) Object.assign(socket, { [ALLOWED_PATHS]: paths })
      return key
    }
  }),
  minVersion: MIN_VERSION,
  ALPNProtocols: [ALPN, "http/1.1"],
  handshakeTimeout: timeoutMs,
  ...(clientCa !== undefined && {
    ca: clientCa,
    requestCert: true,
    rejectUnauthorized: true
  })
})

/** Makes each new connection use the current contents of `tls`. Open connections are unaffected. */
export const reloadCertificates = (server: Server, tls: ListenTls, timeoutMs: number): void => {
  let applied = { ...tls }
  // This must run before the built-in listener, which starts the handshake.
  server.prependListener("connection", () => {
    const fields = ["cert", "key", "clientCa"] as const
    if (fields.every((field) => applied[field] === tls[field])) return
    applied = { ...tls }
    server.setSecureContext(makeTlsServerOptions(tls, timeoutMs))
  })
}

/** Reports failed handshakes, except when the client simply disconnects, as health checks do. */
export const reportHandshakeFailures = (
  server: Server,
  report: (remote: string, reason: string) => void
): void => {
  server.on("tlsClientError", (error: Error, socket: TLSSocket & { readonly _parent?: Socket }) => {
    // If Node.js rejected the client's certificate, `error` is only a reset and the reason is here.
    const rejection: unknown = socket.authorizationError
    const code = typeof rejection === "string" ? rejection : getErrorCode(error)
    if (code === "ECONNRESET" || code === "EPIPE") return
    // The TLS socket is already closed, so only the underlying socket still has the address.
    const { remoteAddress, remotePort } = socket._parent ?? socket
    report(
      `${remoteAddress}:${remotePort}`,
      LISTENER_MESSAGES[code] ?? parseOpenSslReason(error.message)
    )
  })
}

/** Explains a dialer's TLS error and how to fix it. Returns `undefined` for other errors. */
export const describeTlsFailure = (error: unknown, tls?: DialTls): string | undefined => {
  if (getErrorCode(error) !== "ERR_TLS_CERT_ALTNAME_INVALID") {
    const code = getErrorCode(error)
    // Node.js reports the server's rejection as EPROTO if a write is still in progress.
    const isTls = code in DIALER_MESSAGES || code === "EPROTO" || code.startsWith("ERR_SSL_")
    if (isTls && tls?.shared !== undefined) return SECRET_MISMATCH
    return isTls
      ? (DIALER_MESSAGES[code] ?? `TLS: ${parseOpenSslReason((error as Error).message)}`)
      : undefined
  }
  const { host, cert } = error as { host?: string; cert?: { subjectaltname?: string } }
  // The server controls these names, so limit their length.
  const names = cert?.subjectaltname?.slice(0, 200) ?? "no host name"
  return (
    `the server's certificate is valid for ${names}, not ${host}; ` +
    "set serverName to a name in the certificate"
  )
}

/** Explains why a server may have closed the connection before the HTTP/2 handshake. */
export const describeEarlyClose = (secure: boolean): string =>
  secure
    ? "the server closed the connection after the TLS handshake; " +
      "it may have rejected the client certificate"
    : "the server closed the connection before the HTTP/2 handshake; " +
      'it may require TLS ("tls": true in the group file)'

export const NO_HTTP2 = 'the server supports TLS but not HTTP/2; enable "h2" (ALPN) on the server'

const getErrorCode = (error: unknown): string =>
  isError(error) && "code" in error ? String(error.code) : ""

/** Extracts the reason from an OpenSSL error: `405D…:error:0A00010B:SSL routines:f:REASON:…`. */
const parseOpenSslReason = (message: string): string =>
  /:SSL routines:[^:]*:([^:]+):/.exec(message)?.[1] ?? message.trim()

export const SECRET_MISMATCH =
  "shared secret mismatch: the peer has a different secret or none; " +
  "use the same secret on both sides"
const UNKNOWN_ISSUER = "certificate was issued by an unknown CA"
const UNKNOWN_CA = [
  "DEPTH_ZERO_SELF_SIGNED_CERT",
  "SELF_SIGNED_CERT_IN_CHAIN",
  "UNABLE_TO_GET_ISSUER_CERT",
  "UNABLE_TO_GET_ISSUER_CERT_LOCALLY",
  "UNABLE_TO_VERIFY_LEAF_SIGNATURE",
  "CERT_SIGNATURE_FAILURE"
]
const NO_TLS = ["ERR_SSL_WRONG_VERSION_NUMBER", "ERR_SSL_PACKET_LENGTH_TOO_LONG"]
const OLD_TLS_VERSION = ["ERR_SSL_TLSV1_ALERT_PROTOCOL_VERSION", "ERR_SSL_UNSUPPORTED_PROTOCOL"]
const CERT_REJECTED = [
  "ERR_SSL_SSLV3_ALERT_BAD_CERTIFICATE",
  "ERR_SSL_SSLV3_ALERT_CERTIFICATE_UNKNOWN",
  "ERR_SSL_TLSV1_ALERT_UNKNOWN_CA",
  "ERR_SSL_TLSV1_ALERT_DECRYPT_ERROR"
]
const mapCodes = (codes: ReadonlyArray<string>, text: string) =>
  Object.fromEntries(codes.map((code) => [code, text]))

const DIALER_MESSAGES: { readonly [code: string]: string } = {
  ...mapCodes(UNKNOWN_CA, `the server's ${UNKNOWN_ISSUER}; add that CA to tls.ca (--ca)`),
  ...mapCodes(
    NO_TLS,
    'the server does not use TLS; remove "tls" on the client, or give the server a certificate'
  ),
  ...mapCodes(OLD_TLS_VERSION, "the server does not support TLS 1.3; enable it on the server"),
  ...mapCodes(
    CERT_REJECTED,
    "the server rejected the client certificate; use a certificate from a CA that the server trusts"
  ),
  CERT_HAS_EXPIRED: "the server's certificate has expired; renew it",
  CERT_NOT_YET_VALID: "the server's certificate is not yet valid; check both system clocks",
  ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED:
    "the server requires a client certificate; set tls.cert and tls.key (--cert and --cert-key)",
  ERR_SSL_SSLV3_ALERT_CERTIFICATE_EXPIRED: "the client certificate has expired; renew it",
  ERR_SSL_TLSV1_ALERT_NO_APPLICATION_PROTOCOL: NO_HTTP2
}
const PLAINTEXT_CLIENT =
  'the client did not use TLS; set "tls": true in its group file ' +
  "or, for a cluster, set QUORATE_SECRET or QUORATE_CLIENT_KEY"
const LISTENER_MESSAGES: { readonly [code: string]: string } = {
  ...mapCodes(
    UNKNOWN_CA,
    `TLS: the client's ${UNKNOWN_ISSUER}; ` +
      "add that CA to clientCa (--client-ca), or reissue the certificate"
  ),
  ...mapCodes(NO_TLS, PLAINTEXT_CLIENT),
  ...mapCodes(OLD_TLS_VERSION, "the client does not support TLS 1.3; enable it on the client"),
  ...mapCodes(
    CERT_REJECTED,
    "the client rejected this node's certificate; add the issuing CA to the client's tls.ca (--ca)"
  ),
  CERT_HAS_EXPIRED: "TLS: the client's certificate has expired; renew it",
  CERT_NOT_YET_VALID: "TLS: the client's certificate is not yet valid; check both system clocks",
  ERR_SSL_HTTP_REQUEST: PLAINTEXT_CLIENT,
  ERR_SSL_NO_SUITABLE_SIGNATURE_ALGORITHM:
    "TLS: the client does not have this node's shared secret " +
    "and cannot verify a certificate from this node",
  ERR_SSL_PEER_DID_NOT_RETURN_A_CERTIFICATE:
    "TLS: the client did not present a certificate; configure a client certificate",
  ERR_SSL_NO_APPLICATION_PROTOCOL:
    'the client offered neither HTTP/2 nor HTTP/1.1; enable "h2" (ALPN) on the client',
  ERR_TLS_HANDSHAKE_TIMEOUT: "TLS handshake timed out"
}
