/**
 * Derives TLS 1.3 pre-shared keys from the secret that all nodes of a cluster share.
 *
 * The secret only admits a caller. It identifies no member of a durable group, so it can be rotated
 * without a membership change.
 *
 * The secret is an alternative to certificates, which many users would skip because they need a
 * certificate authority, per-machine files and renewal.
 */
import { createHash, createHmac, scryptSync } from "node:crypto"
import type { LogPrinter } from "../../runtime/telemetry/operatorLog.ts"
import type { Transport } from "../../runtime/transport/Transport.ts"
import { type LiveTls, makeTlsReporter } from "../files/watchTls.ts"
import type { DialTls, PreSharedKey } from "../http2/tls.ts"

const CHARS_MIN = 16

/**
 * Derives one key per secret. A host dials with the first key and accepts all of them, which allows
 * the secret to be rotated.
 * @param secret one or more secrets, separated by commas
 * @throws TypeError if a secret is too short or is a client key
 */
export const deriveKeys = (secret: string): readonly [PreSharedKey, ...Array<PreSharedKey>] => {
  const [first, ...others] = secret.split(",").map((one) => deriveKey(one.trim()))
  return [first!, ...others]
}

const deriveKey = (text: string): PreSharedKey => {
  if (isClientKey(text)) throw new TypeError("expected the shared secret, but got a client key")
  if (text.length < CHARS_MIN) {
    const hint = "generate a secret with: openssl rand -hex 32"
    throw new TypeError(`secret is too short: expected at least ${CHARS_MIN} characters; ${hint}`)
  }
  // A recorded handshake allows an offline brute-force attack. scrypt makes each guess cost 0.1 s.
  return toPreSharedKey(scryptSync(text, "quorate", 32))
}

/**
 * Creates every pre-shared key. Bun silently ignores `pskCallback`, so each handshake would fail as
 * if the secrets differed, and a node would wait for its peers indefinitely.
 */
const toPreSharedKey = (key: Uint8Array): PreSharedKey => {
  if ("bun" in process.versions)
    throw new TypeError(
      "Bun does not implement TLS pre-shared keys, which shared secrets and client keys " +
        "require: run this program with Node.js, or use a group file"
    )
  return { name: createHash("sha256").update(key).digest("hex").slice(0, 16), key }
}

/** The prefix that distinguishes a client key from a secret. */
const CLIENT_PREFIX = "client-"
export const isClientKey = (text: string): boolean => text.startsWith(CLIENT_PREFIX)

/** Derives the clients' key, which does not reveal the secret's key. */
const deriveClientKey = ({ key }: PreSharedKey): PreSharedKey =>
  toPreSharedKey(createHmac("sha256", key).update("client").digest())

/** Derives the seed of the operators' signing key. Without a secret, anyone can derive it. */
export const deriveOperatorSeed = (secret: PreSharedKey | undefined): string =>
  createHmac("sha256", secret?.key ?? "")
    .update("operator")
    .digest("hex")

/** Returns the client key in text form, to give to a user. @throws TypeError if invalid */
export const formatClientKey = (secret: string): string =>
  CLIENT_PREFIX + Buffer.from(deriveClientKey(deriveKeys(secret)[0]).key).toString("hex")

/** Parses a secret or a client key. @throws TypeError as {@link deriveKeys} does */
export const parseClientKey = (text: string): PreSharedKey =>
  isClientKey(text)
    ? toPreSharedKey(Buffer.from(text.slice(CLIENT_PREFIX.length), "hex"))
    : deriveKeys(text)[0]

/**
 * Returns a node's TLS settings.
 * @param clientPaths the prefixes of the request paths that a client key may call
 * @throws TypeError as {@link deriveKeys} does
 */
export const makeSecretTls = (
  secret: string,
  clientPaths: ReadonlyArray<string>,
  log: { readonly name: string; readonly print: LogPrinter }
): Required<LiveTls> => {
  const shared = deriveKeys(secret)
  const restricted = shared.map((key) => ({ ...deriveClientKey(key), paths: clientPaths }))
  return {
    dial: { shared: shared[0], ...makeTlsReporter(log) },
    listen: { shared: [...shared, ...restricted] }
  }
}

/** TLS is not part of a cluster's group, so a cluster can be restarted with or without it. */
export const dialWithTls = (
  transport: Transport["Service"],
  tls: DialTls | undefined
): Transport["Service"] =>
  tls === undefined
    ? transport
    : { ...transport, dial: (address, ...rest) => transport.dial(`https://${address}`, ...rest) }
