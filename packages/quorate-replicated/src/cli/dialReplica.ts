/** The flags and credentials with which commands authenticate to a replica. */
import type * as Command from "effect/cli/Command"
import { GroupConfigError } from "quorate"
import { CommandError, type DialTls, readTls, tlsFlag, UsageError } from "quorate/internal"
import { parseClientKey, readSecretFromEnv } from "../sharedSecret.ts"

export const TLS_FLAGS = { ca: tlsFlag("ca"), cert: tlsFlag("cert"), certKey: tlsFlag("cert-key") }
export type TlsFlags = Command.Command.Config.Infer<typeof TLS_FLAGS>

export const AUTHENTICATION_HELP = `If the replicas share a secret, set QUORATE_SECRET.
If they use TLS certificates, pass any replica's files with --ca, --cert and --cert-key.`

export const ENDPOINT_HELP = 'The HOST:PORT of any replica, as it appears in the "nodes" option'

/** @throws UsageError unless `address` is a valid `host:port` */
export const checkAddress = (address: string): void => {
  if (!/^[^\s/]+:\d+$/.test(address) || !URL.canParse(`http://${address}`))
    throw new UsageError(`invalid address "${address}": expected the HOST:PORT of a replica`)
}

/**
 * Loads the certificate files if any TLS flag is set, and otherwise the key in `QUORATE_SECRET`.
 * @returns `undefined` for a plaintext connection
 * @throws CommandError if the files or the secret are invalid
 */
export const resolveDialTls = ({ ca, cert, certKey: key }: TlsFlags): DialTls | undefined =>
  (ca ?? cert ?? key) === undefined ? loadSecretTls() : loadCertificateTls({ ca, cert, key })

const loadSecretTls = (): DialTls | undefined => {
  const secret = readSecretFromEnv()
  try {
    return secret === undefined ? undefined : { shared: parseClientKey(secret) }
  } catch (error) {
    throw new CommandError(`invalid QUORATE_SECRET: ${(error as Error).message}`)
  }
}

const loadCertificateTls = (files: Parameters<typeof readTls>[0]["dial"]): DialTls | undefined => {
  try {
    return readTls({ dial: files }, Date.now()).dial
  } catch (error) {
    throw error instanceof GroupConfigError ? new CommandError(error.message) : error
  }
}
