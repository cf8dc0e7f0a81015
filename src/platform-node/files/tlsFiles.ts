/** Reads and validates TLS keys and certificates, so that errors surface before any connection. */
import type { X509Certificate } from "node:crypto"
import { resolve } from "node:path"
import { createSecureContext, type SecureContextOptions } from "node:tls"
import { getErrorMessage } from "../../base/errorMessage.ts"
import { makeConfigError } from "../../group/errors.ts"
import { type DialTls, type ListenTls, parsePemCertificates } from "../http2/tls.ts"
import { parsePrivateKey } from "../keys/nodeKeys.ts"
import { checkKeyPermissions, readText } from "./readText.ts"

/**
 * The TLS settings for outgoing connections to nodes that have `"tls": true` in the group file.
 * @inline
 */
export interface DialTlsFiles {
  /**
   * The path of a PEM file with the certificate authorities (CAs) to trust.
   * @defaultValue the default CAs of Node.js
   */
  readonly ca?: string | undefined
  /** The path of the client certificate (PEM), for nodes or proxies that require mutual TLS. */
  readonly cert?: string | undefined
  /** The path of the private key (PEM) that belongs to `cert`. */
  readonly key?: string | undefined
  /**
   * The name that each node's certificate must contain.
   * @defaultValue the host in the node's address
   */
  readonly serverName?: string | undefined
}

/**
 * The TLS settings of a node that terminates TLS itself.
 * @inline
 */
export interface ListenTlsFiles {
  /**
   * The path of a PEM file with the node's certificate, followed by any intermediate certificates.
   */
  readonly cert: string
  /** The path of the private key (PEM) that belongs to `cert`. */
  readonly key: string
  /**
   * Enables mutual TLS (mTLS): members and clients must present a certificate issued by one of the
   * certificate authorities in the PEM file at this path.
   */
  readonly clientCa?: string | undefined
}

/** All of the TLS files of a node or client. */
export interface TlsFiles {
  readonly dial?: DialTlsFiles | undefined
  readonly listen?: ListenTlsFiles | undefined
}

/** Returns the contents of each file. @throws GroupConfigError if a file is unreadable */
export const readPemFiles = ({ dial, listen }: TlsFiles): ReadonlyArray<string> =>
  [dial?.ca, dial?.cert, dial?.key, listen?.cert, listen?.key, listen?.clientCa].flatMap((path) =>
    path === undefined ? [] : [readPem(path)]
  )

/** The validated contents of the TLS files. */
export interface TlsConfig {
  readonly dial?: DialTls
  readonly listen?: ListenTls
  /** The expiry time of each certificate file, as Unix time in milliseconds. */
  readonly expiries: ReadonlyMap<string, number>
}

/** @throws GroupConfigError if a file is unreadable, malformed or not valid at `nowMs` */
export const readTls = ({ dial, listen }: TlsFiles, nowMs: number): TlsConfig => {
  const expiries = new Map<string, number>()
  const readCaBundle = (path: string): string => {
    const pem = readPem(path)
    // A CA bundle remains usable until its last certificate expires.
    const endMs = Math.max(
      ...parseCertificates(path, pem).map(({ validTo }) => Date.parse(validTo))
    )
    expiries.set(resolve(path), checkNotExpired(path, endMs, nowMs))
    checkSecureContext(path, { ca: pem })
    return pem
  }
  const readKeyPair = (certPath: string, keyPath: string) => {
    const [cert, key] = [readPem(certPath), readPem(keyPath)]
    const [leaf] = parseCertificates(certPath, cert)
    checkKeyPair(leaf!, key, { certPath, keyPath })
    checkKeyPermissions(keyPath)
    if (Date.parse(leaf!.validFrom) > nowMs) {
      const reason = `certificate is not valid until ${leaf!.validFrom}`
      throw makeConfigError(resolve(certPath), reason, "check the system clock")
    }
    expiries.set(resolve(certPath), checkNotExpired(certPath, Date.parse(leaf!.validTo), nowMs))
    checkSecureContext(certPath, { cert, key })
    return { cert, key }
  }
  if (listen !== undefined && (listen.cert === undefined || listen.key === undefined)) {
    // The types forbid this, but a CLI may pass on flags that its user omitted.
    const missing = listen.cert === undefined ? "cert" : "key"
    throw makeConfigError("listenTls", `missing "${missing}"`, 'set both "cert" and "key"')
  }
  if ((dial?.cert === undefined) !== (dial?.key === undefined)) {
    const [present, missing] = dial?.cert === undefined ? ["key", "cert"] : ["cert", "key"]
    throw makeConfigError("tls", `"${present}" is set without "${missing}"`, "set both or neither")
  }
  return {
    ...(dial && {
      dial: {
        ...(dial.ca !== undefined && { ca: readCaBundle(dial.ca) }),
        ...(dial.cert !== undefined && readKeyPair(dial.cert, dial.key!)),
        ...(dial.serverName !== undefined && { serverName: dial.serverName })
      }
    }),
    ...(listen && {
      listen: {
        ...readKeyPair(listen.cert, listen.key),
        ...(listen.clientCa !== undefined && { clientCa: readCaBundle(listen.clientCa) })
      }
    }),
    expiries
  }
}

const readPem = (path: string): string => readText(path, "check the path of the PEM file")

const parseCertificates = (path: string, pem: string): ReadonlyArray<X509Certificate> => {
  try {
    const found = parsePemCertificates(pem)
    if (found.length > 0) return found
  } catch {
    // A malformed certificate is reported below, like a missing certificate.
  }
  throw makeConfigError(
    resolve(path),
    "no PEM certificate found",
    "check the path of the certificate file"
  )
}

const checkKeyPair = (
  leaf: X509Certificate,
  key: string,
  { certPath, keyPath }: { readonly certPath: string; readonly keyPath: string }
): void => {
  let matches: boolean
  try {
    matches = leaf.checkPrivateKey(parsePrivateKey(key))
  } catch {
    throw makeConfigError(
      resolve(keyPath),
      "no PEM private key found",
      "check the path of the key file"
    )
  }
  if (matches) return
  const reason = `private key does not match the certificate in ${resolve(certPath)}`
  throw makeConfigError(resolve(keyPath), reason, "use a matching certificate and key")
}

/** Catches problems that only OpenSSL detects, such as a weak key, before a listener throws. */
const checkSecureContext = (path: string, contents: SecureContextOptions): void => {
  try {
    createSecureContext(contents)
  } catch (error) {
    throw makeConfigError(
      resolve(path),
      `invalid TLS certificate: ${getErrorMessage(error)}`,
      "issue a new certificate"
    )
  }
}

const checkNotExpired = (path: string, endMs: number, nowMs: number): number => {
  if (endMs > nowMs) return endMs
  throw makeConfigError(resolve(path), `certificate expired on ${formatDate(endMs)}`, "renew it")
}

export const formatDate = (atMs: number): string => new Date(atMs).toUTCString()
